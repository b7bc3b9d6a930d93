"""Makes the parts of a rank that talk to the job. They exist only in process 0, and all processes get mirrors."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from functools import cache
from typing import NamedTuple

from nexus.errors import Invalid, NoAggregators
from nexus.group import Group
from nexus.torch.core.exchange import BufferLayout, Overrides
from nexus.torch.core.model import ModelTensors, same_model
from nexus.torch.core.rank import replica
from nexus.torch.core.state import Snapshot
from nexus.torch.elastic.checkpoints import CheckpointWriter, StateReader
from nexus.torch.elastic.conversion import Conversion
from nexus.torch.elastic.first_upload import FirstModelUpload
from nexus.torch.elastic.late_parameters import LateParameters, agree_on_checksum
from nexus.torch.elastic.merger import MIRRORED_ATTRIBUTES, Merger
from nexus.torch.elastic.timeline import Timeline
from nexus.torch.elastic.weights import WeighingCoordinator

#: The calls of the coordinator that have no result. Only the leader of a replica makes them.
_LEADER_ONLY_CALLS = ("train", "propose", "begin_pass", "end_pass", "leave_pass", "report", "request_cycle", "close")


class Connection(NamedTuple):
    coordinator: WeighingCoordinator
    merger: Merger
    checkpoints: CheckpointWriter
    timeline: Timeline


def _hash_to_64_bits(numbers: list[int]) -> int:
    return int.from_bytes(hashlib.sha256(repr(numbers).encode()).digest()[:8], "little")


def _open_coordinator(group: Group, model_hash: int, seed: int, fragments: int) -> WeighingCoordinator:
    try:
        return WeighingCoordinator(group, model=model_hash, seed=seed, fragments=fragments, width=replica.size)
    except NoAggregators:
        raise
    except Invalid as error:
        raise Invalid(
            f"{error}. Compare the sizes and types of the tensors on the ranks. If parameters are frozen, "
            "call torch.manual_seed before the model is made"
        ) from None


def connect(
    group: Group,
    tensors: ModelTensors,
    state: StateReader,
    overrides: Overrides,
    seed: int,
    convert_snapshot: Callable[[Snapshot], Conversion],
) -> Connection:
    """Connects to the coordinator, which checks that all ranks have one model. The weights stay as they are."""

    @cache
    def make_parts() -> Connection:
        layout = BufferLayout(tensors)
        fragments = layout.fragments
        group.announce_model(len(fragments.base), merges=True)
        shapes = [*map(same_model.checksum_layout, state.train_state.models), len(fragments.base)]
        frozen_checksum, parameter_checksums = tensors.checksum_frozen()
        if parameter_checksums:
            frozen_checksum = agree_on_checksum(group, frozen_checksum)
        model_hash = _hash_to_64_bits([*shapes, frozen_checksum])
        shapes_hash = _hash_to_64_bits(shapes)
        coordinator = _open_coordinator(group, model_hash, seed, len(fragments.trained))
        late = LateParameters(group, coordinator, tensors, parameter_checksums, fragments)
        upload = FirstModelUpload(fragments)
        merger = Merger(group, coordinator, fragments, late, overrides, upload)
        writer = CheckpointWriter(group, coordinator, fragments, late, model_hash, shapes_hash, tensors, state)
        timeline = Timeline(group, coordinator, layout, late, tensors, writer, upload, convert_snapshot)
        return Connection(coordinator, merger, writer, timeline)

    return Connection(
        replica.mirror("coordinator", lambda: make_parts().coordinator, silent=_LEADER_ONLY_CALLS),
        replica.mirror("merger", lambda: make_parts().merger, MIRRORED_ATTRIBUTES, silent=("find_base", "list_base")),
        replica.mirror("checkpoints", lambda: make_parts().checkpoints),
        replica.mirror("timeline", lambda: make_parts().timeline),
    )
