"""Joins the states of the processes of a replica into one state, which the leader writes into a file.

A sharded tensor is whole in the file, so a replica of any size can read it. Equal tensors are there once. No large
tensor passes through the leader: each process writes its own tensors into the file.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

import torch

from nexus.errors import Invalid
from nexus.torch.core.model import sample_weights, shards
from nexus.torch.core.rank import RESUMED, replica
from nexus.torch.core.state.snapshots import State, reseed
from nexus.torch.core.state.state_file import Keys, ScatteredTensor, map_leaves, to_plain, write_parts

#: A follower sends smaller tensors to the leader. It writes larger tensors into the file itself.
_SENT_BYTES_MAX = 1 << 16


class _FollowerTensor(NamedTuple):
    """A placeholder for a tensor that a follower keeps, in the state that it sends to the leader.

    Attributes:
        number: The index of the tensor among those that the follower keeps.
        summary: A summary of the values, or None if the tensor is sharded.
        first: The first element of the part that the follower writes, or None if it writes nothing.
    """

    number: int
    dtype: torch.dtype
    shape: tuple[int, ...]
    summary: bytes | None
    first: int | None


def _summarize(tensor: torch.Tensor) -> bytes:
    """Returns a short summary of a tensor, by which two processes can tell that their tensors are equal."""
    return repr((tensor.dtype, tensor.shape, tensor.sum().item(), sample_weights([tensor]).tolist())).encode()


class JointState:
    """The states of all processes of a replica, joined into one state that the leader can write into a file."""

    def __init__(self, name: str, read: Callable[..., State], has_followers: bool = True):
        """Prepares to collect the states of a rank's processes. A follower begins to answer the leader's requests.

        Args:
            has_followers: The file also gets what only the followers have, such as their random generators. Then only a
                replica of the same size can continue with it.
        """
        self._name = name
        self._read_local_state = read
        self._has_followers = has_followers
        self._kept_tensors: list[torch.Tensor] = []  # In a follower: the tensors that it has yet to write.
        if replica.process:
            replica.serve(name, self._describe_for_leader)

    def _describe_for_leader(self) -> State:
        """Returns the state of this follower, with placeholders for large and sharded tensors.

        The follower keeps these tensors until the leader tells it where to write them.
        """
        self._kept_tensors = []
        replica.serve("write", self._write_kept_tensors)
        return dict(map_leaves(to_plain(self._read_local_state()), self._copy_or_keep))

    def _copy_or_keep(self, _: Keys, tensor: torch.Tensor) -> Any:
        """Returns what a follower sends to the leader in place of a tensor.

        That is a copy of a small tensor, a placeholder for a tensor that the follower keeps to write it later, or None
        if the file does not need the tensor.
        """
        shard = shards.locate(tensor)
        is_sharded = shards.is_sharded(tensor)
        values = shard.values.to_dense() if shard.values.is_sparse else shard.values
        if not is_sharded and not self._has_followers:
            return None
        if not is_sharded and values.numel() * values.element_size() < _SENT_BYTES_MAX:
            return shard.values.to("cpu", copy=True)
        number = len(self._kept_tensors)
        self._kept_tensors.append(values)
        if is_sharded:
            first = shard.offset if shard.is_owner else None
            return _FollowerTensor(number, tensor.dtype, tuple(tensor.shape), summary=None, first=first)
        return _FollowerTensor(number, tensor.dtype, tuple(values.shape), summary=_summarize(values), first=0)

    def _write_kept_tensors(self, *arguments: Any) -> None:
        """Writes this process's large tensors into the state file that the leader has begun."""
        tensors = self._kept_tensors
        self._kept_tensors = []
        write_parts(tensors, *arguments)

    def read(self, **leader_options: Any) -> State:
        """Asks the followers for their states, and returns them joined with the state of the leader.

        Only the leader calls this. Write the result once, before the training goes on: it refers to tensors that the
        followers still hold. Only the leader's own function ``read`` gets ``leader_options``.
        """
        if replica.size == 1:
            return self._read_local_state(**leader_options)
        leader_tensors: dict[Keys, Any] = {}
        leader_summaries: dict[Keys, bytes] = {}
        shard_counts: dict[Keys, int] = {}  # How many followers have a shard of each sharded tensor.

        def register_leader_tensor(path: Keys, tensor: torch.Tensor) -> Any:
            """Returns and records the leader's values of a tensor, or a ``ScatteredTensor`` if it is sharded."""
            shard = shards.locate(tensor)
            if shards.is_sharded(tensor):
                leader_shard = shard if shard.is_owner else None
                leader_tensors[path] = ScatteredTensor(tensor.dtype, tuple(tensor.shape), leader_shard)
            else:
                leader_tensors[path] = shard.values
            return leader_tensors[path]

        def leader_has_equal_tensor(path: Keys, summary: bytes) -> bool:
            """Returns whether the leader has a dense tensor with this summary at the same place in its state."""
            tensor = leader_tensors.get(path)
            if not isinstance(tensor, torch.Tensor) or tensor.is_sparse:
                return False
            if path not in leader_summaries:
                leader_summaries[path] = _summarize(tensor)
            return summary == leader_summaries[path]

        def resolve_placeholder(process: int, path: Keys, placeholder: _FollowerTensor) -> Any:
            """Returns what the joint state has in place of a tensor that a follower keeps.

            That is the leader's tensor if both are equal, or else a ``ScatteredTensor`` with the follower's part.
            """
            if placeholder.summary is None:
                scattered = leader_tensors.get(path)
                if not isinstance(scattered, ScatteredTensor):
                    raise self._make_missing_shard_error(path)
                shard_counts[path] = shard_counts.get(path, 0) + 1
            elif leader_has_equal_tensor(path, placeholder.summary):
                return leader_tensors[path]
            else:
                scattered = ScatteredTensor(placeholder.dtype, placeholder.shape, leader_shard=None)
            if placeholder.first is not None:
                scattered.follower_parts.append((process, placeholder.number, placeholder.first))
            return scattered

        replica.order(self._name, is_question=True)
        state: State = map_leaves(to_plain(self._read_local_state(**leader_options)), register_leader_tensor)
        followers = [
            map_leaves(answer, partial(resolve_placeholder, process), _FollowerTensor)
            for process, answer in enumerate(replica.read_answers(self._name), start=1)
        ]
        for path, tensor in leader_tensors.items():
            if isinstance(tensor, ScatteredTensor) and shard_counts.get(path) != len(followers):
                raise self._make_missing_shard_error(path)
        return {**state, "followers": followers} if self._has_followers else state

    @staticmethod
    def _make_missing_shard_error(path: Keys) -> Invalid:
        """Returns the error for a sharded tensor, at ``path`` in the state, that not all processes want to save."""
        return Invalid(
            f"only some processes of this rank have their shard of {'/'.join(map(str, path))} in their state: "
            "name the same state in all processes"
        )


def list_process_states(state: State) -> list[State]:
    """Returns the state of each process in the saved state of a replica, the leader's first."""
    return [state, *state.get("followers", ())]


def _resize_replica(state: State) -> State:
    """Adapts a rank's saved state to the number of processes that the rank has in the job that resumes it.

    Each follower gets the state of the first saved follower, or else of the leader, and new random generators.
    """
    saved_followers = state.get("followers", ())
    template = saved_followers[0] if saved_followers else state
    followers = [{**template, "seed offset": process} for process in range(1, replica.size)]
    return {**state, "followers": followers}


def select_process_state(state: State) -> State:
    """Returns this process's part of a rank's saved state, with new random seeds if the state asks for them.

    Raises:
        Invalid: The state is of a replica with another number of processes, and this job does not resume another.
    """
    if not state:
        return state
    saved_processes = len(list_process_states(state))
    if saved_processes != replica.size:
        if not RESUMED:
            raise Invalid(
                f"the saved state is that of a rank with {saved_processes} processes, and this rank "
                f"has {replica.size}: give the job another checkpoint.dir, or the same number of processes"
            )
        state = _resize_replica(state)
    process_state: State = state["followers"][replica.process - 1] if replica.process else state
    if "seed offset" in process_state:
        reseed(process_state, process_state.pop("seed offset"))
    return process_state
