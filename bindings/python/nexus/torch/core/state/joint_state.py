"""Joins the states of the processes of a replica into one, which the leader writes into a file.

A sharded tensor is whole there, so a replica of any size can read it. Equal tensors are there once. No large tensor passes
the leader: each process writes its own into the file.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

import torch

from nexus.errors import Invalid
from nexus.torch.core.model import sample, shards
from nexus.torch.core.rank import RESUMED, replica
from nexus.torch.core.state.snapshots import State, reseed
from nexus.torch.core.state.state_file import Keys, ScatteredTensor, convert, plain, write_parts

_SENT_BYTES_MAX = 1 << 16


class _Held(NamedTuple):
    """Stands for a tensor that a follower keeps."""

    number: int
    dtype: torch.dtype
    shape: tuple[int, ...]
    summary: bytes | None  # of its values; None: it is sharded
    first: int | None  # element of the part that this process writes; None: it writes none


def _summarize(tensor: torch.Tensor) -> bytes:
    return repr((tensor.dtype, tensor.shape, tensor.sum().item(), sample([tensor]).tolist())).encode()


class JointState:
    """read: returns the state of this process. has_followers: the file also gets what only they have, such as their random
    generators. Then only a replica of the same size can continue with it."""

    def __init__(self, name: str, read: Callable[[], State], has_followers: bool = True):
        self._name, self._read, self._has_followers = name, read, has_followers
        self._held: list[torch.Tensor] = []
        if replica.process:
            replica.serve(name, self._describe)

    def _describe(self) -> State:
        def hold(_: Keys, tensor: torch.Tensor) -> Any:
            shard, is_sharded = shards.locate(tensor), shards.is_sharded(tensor)
            values = shard.values.to_dense() if shard.values.is_sparse else shard.values
            if not is_sharded and not self._has_followers:
                return None
            if not is_sharded and values.numel() * values.element_size() < _SENT_BYTES_MAX:
                return shard.values.to("cpu", copy=True)
            self._held.append(values)
            if is_sharded:
                return _Held(
                    len(self._held) - 1,
                    tensor.dtype,
                    tuple(tensor.shape),
                    None,
                    shard.first if shard.is_owner else None,
                )
            return _Held(len(self._held) - 1, tensor.dtype, tuple(values.shape), _summarize(values), 0)

        self._held = []
        replica.serve("write", self._write)
        return dict(convert(plain(self._read()), hold))

    def _write(self, *arguments: Any) -> None:
        held, self._held = self._held, []
        write_parts(held, *arguments)

    def read(self) -> State:
        """Only the leader calls it. Write the result once, before the training goes on."""
        if replica.size == 1:
            return self._read()
        own: dict[Keys, Any] = {}
        summaries: dict[Keys, bytes] = {}

        def place_own(path: Keys, tensor: torch.Tensor) -> Any:
            shard = shards.locate(tensor)
            own[path] = shard.values
            if shards.is_sharded(tensor):
                own[path] = ScatteredTensor(tensor.dtype, tuple(tensor.shape), shard if shard.is_owner else None)
            return own[path]

        def place(process: int, path: Keys, held: Any) -> Any:
            found = own.get(path)
            if held.summary is None:
                if not isinstance(found, ScatteredTensor):
                    raise self._explain(path)
                seen[path] = seen.get(path, 0) + 1
            elif (
                isinstance(found, torch.Tensor)
                and not found.is_sparse
                and held.summary == (summaries.get(path) or summaries.setdefault(path, _summarize(found)))
            ):
                return found
            else:
                found = ScatteredTensor(held.dtype, held.shape, None)
            if held.first is not None:
                found.parts.append((process, held.number, held.first))
            return found

        replica.order(self._name, is_question=True)
        state: State = convert(plain(self._read()), place_own)
        seen: dict[Keys, int] = {}
        followers = [
            convert(one, partial(place, process), _Held)
            for process, one in enumerate(replica.read_answers(self._name), 1)
        ]
        for path in (
            path for path, one in own.items() if isinstance(one, ScatteredTensor) and seen.get(path) != len(followers)
        ):
            raise self._explain(path)
        return {**state, "followers": followers} if self._has_followers else state

    @staticmethod
    def _explain(path: Keys) -> Invalid:
        return Invalid(
            f"only some processes of this rank have their shard of {'/'.join(map(str, path))} in their state: "
            "name the same state in all processes"
        )


def list_processes(state: State) -> list[State]:
    """Returns the state of each process in a saved one."""
    return [state, *state.get("followers", ())]


def select_own(state: State) -> State:
    """Returns the state of this process in a saved one. Raises :class:`Invalid` if it is of a replica of another size."""
    if state and RESUMED and len(followers := state.get("followers", ())) + 1 != replica.size:
        state = {
            **state,
            "followers": [
                {**(followers[0] if followers else state), "seed offset": one} for one in range(1, replica.size)
            ],
        }
    if state and len(state.get("followers", ())) + 1 != replica.size:
        raise Invalid(
            f"the saved state is that of a rank with {len(state.get('followers', ())) + 1} processes, and this rank "
            f"has {replica.size}: give the job another checkpoint.dir, or the same number of processes"
        )
    own: State = state["followers"][replica.process - 1] if state and replica.process else state
    if "seed offset" in own:
        reseed(own, own.pop("seed offset"))
    return own
