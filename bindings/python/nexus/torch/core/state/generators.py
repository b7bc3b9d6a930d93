"""The random number generators that a training script uses without naming them: those of torch (also on
GPUs), numpy and ``random``."""

from __future__ import annotations

import random
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import torch

from nexus.torch.core.rank import replica

#: Between the seeds of two ranks. A script may give its processes equal seeds, or consecutive ones: both must stay so.
STRIDE = 1 if replica.size == 1 else 1 << 16


def get(gpus: bool = True) -> dict[str, Any]:
    """Returns the state of all generators, in types that ``torch.load`` accepts from untrusted files."""
    version, words, gauss = random.getstate()
    state: dict[str, Any] = {
        "torch": torch.get_rng_state(),
        "random": (version, torch.tensor(words, device="cpu"), gauss),
    }
    cuda: Any = torch.cuda
    if gpus and cuda.is_initialized():
        state["cuda"], state["current gpu"] = cuda.get_rng_state_all(), cuda.current_device()
    numpy = sys.modules.get("numpy")
    if numpy:
        name, keys, *rest = numpy.random.get_state()
        state["numpy"] = (name, torch.from_numpy(keys.astype("int64")), *rest)
    return state


def _set_gpus(states: list[torch.Tensor], current: int | None) -> None:
    """A restarted rank may see more or fewer GPUs than before, and its own may have another number."""
    if not states or not torch.cuda.device_count():
        return
    torch.cuda.set_rng_state_all(states[: torch.cuda.device_count()])
    if current is not None:
        torch.cuda.set_rng_state(states[current], torch.cuda.current_device())


def set(state: dict[str, Any]) -> None:
    """Continues where :func:`get` was called."""
    torch.set_rng_state(state["torch"])
    version, words, gauss = state["random"]
    random.setstate((version, tuple(words.tolist()), gauss))
    if "gpu seed" in state:
        torch.cuda.manual_seed_all(state["gpu seed"])
    else:
        _set_gpus(state.get("cuda", []), state.get("current gpu"))
    numpy = sys.modules.get("numpy")
    if numpy and "numpy" in state:
        name, keys, *rest = state["numpy"]
        numpy.random.set_state((name, keys.numpy().astype("uint32"), *rest))


def _seed_others(number: int) -> None:
    random.seed(number)
    numpy = sys.modules.get("numpy")
    if numpy:
        numpy.random.seed(number % 2**32)


def seed(number: int) -> None:
    """Seeds all generators."""
    torch.manual_seed(number)
    _seed_others(number)


def seed_processor(number: int) -> None:
    """Seeds all generators but those of GPUs."""
    torch.default_generator.manual_seed(number)
    _seed_others(number)


@contextmanager
def seeded(number: int) -> Iterator[None]:
    """Seeds the generators of the processor, and restores them at the end."""
    before = get(gpus=False)
    seed_processor(number)
    try:
        yield
    finally:
        set(before)


class IsolatedGenerators:
    """Code in its ``with`` blocks has generators of the processor for itself. Each block continues the one before."""

    def __init__(self, number: int):
        with seeded(number):
            self._other = get(gpus=False)

    def _swap(self, *_: object) -> None:
        other, self._other = self._other, get(gpus=False)
        set(other)

    __enter__ = __exit__ = _swap


def get_with_gpu_seed(number: int) -> dict[str, Any]:
    """Has a seed for the GPUs instead of their state: the script may not have used one yet."""
    return {**get(), "cuda": [], "gpu seed": number % 2**64}
