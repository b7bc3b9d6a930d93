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

#: The distance between the seeds of two ranks. A script may give the processes of a rank equal seeds, or consecutive
#: seeds: both patterns must stay so.
SEED_STRIDE = 1 if replica.size == 1 else 1 << 16


def get_state(gpus: bool = True) -> dict[str, Any]:
    """Returns the state of all global random generators, in types that ``torch.load`` accepts from untrusted files."""
    version, words, gauss = random.getstate()
    state: dict[str, Any] = {
        "torch": torch.get_rng_state(),
        "random": (version, torch.tensor(words, device="cpu"), gauss),
    }
    cuda: Any = torch.cuda
    if gpus and cuda.is_initialized():
        state["cuda"] = cuda.get_rng_state_all()
        state["current gpu"] = cuda.current_device()
    numpy = sys.modules.get("numpy")
    if numpy:
        name, keys, *rest = numpy.random.get_state()
        state["numpy"] = (name, torch.from_numpy(keys.astype("int64")), *rest)
    return state


def _set_gpu_states(states: list[torch.Tensor], saved_device: int | None) -> None:
    """Restores the random generators of the GPUs.

    A restarted rank may see more or fewer GPUs than before, and its own GPU may have another number. So the current GPU
    gets the state of ``saved_device``, which was the current GPU when the states were saved.
    """
    if not states or not torch.cuda.device_count():
        return
    torch.cuda.set_rng_state_all(states[: torch.cuda.device_count()])
    if saved_device is not None:
        torch.cuda.set_rng_state(states[saved_device], torch.cuda.current_device())


def set_state(state: dict[str, Any]) -> None:
    """Restores all global random generators from a result of :func:`get_state` or :func:`get_with_gpu_seed`."""
    torch.set_rng_state(state["torch"])
    version, words, gauss = state["random"]
    random.setstate((version, tuple(words.tolist()), gauss))
    if "gpu seed" in state:
        torch.cuda.manual_seed_all(state["gpu seed"])
    else:
        _set_gpu_states(state.get("cuda", []), state.get("current gpu"))
    numpy = sys.modules.get("numpy")
    if numpy and "numpy" in state:
        name, keys, *rest = state["numpy"]
        numpy.random.set_state((name, keys.numpy().astype("uint32"), *rest))


def _seed_python_and_numpy(number: int) -> None:
    """Seeds ``random``, and numpy if the script has imported it. numpy takes only 32 bits."""
    random.seed(number)
    numpy = sys.modules.get("numpy")
    if numpy:
        numpy.random.seed(number % 2**32)


def seed(number: int) -> None:
    """Seeds the global random generators of torch (CPU and GPUs), numpy and ``random``."""
    torch.manual_seed(number)
    _seed_python_and_numpy(number)


def seed_cpu(number: int) -> None:
    """Seeds the global random generators of torch, numpy and ``random``, but not those of the GPUs."""
    torch.default_generator.manual_seed(number)
    _seed_python_and_numpy(number)


@contextmanager
def seeded(number: int) -> Iterator[None]:
    """Seeds the random generators of the CPU for a ``with`` block, and restores their former state at its end."""
    before = get_state(gpus=False)
    seed_cpu(number)
    try:
        yield
    finally:
        set_state(before)


class IsolatedGenerators:
    """A context manager that gives its ``with`` blocks a private state of the CPU's random generators.

    The first block begins with the seed ``number``, and each later block continues the block before it.
    """

    def __init__(self, number: int):
        with seeded(number):
            self._inactive_state = get_state(gpus=False)

    def _swap(self, *_: object) -> None:
        """Swaps the state of the global generators with the inactive state, when a block begins and when it ends."""
        state = self._inactive_state
        self._inactive_state = get_state(gpus=False)
        set_state(state)

    __enter__ = _swap
    __exit__ = _swap


def get_with_gpu_seed(number: int) -> dict[str, Any]:
    """Returns the state of the random generators, with a seed for the GPUs instead of their state.

    The script may not have used a GPU yet, and then the GPUs have no state to read.
    """
    return {**get_state(), "cuda": [], "gpu seed": number % 2**64}
