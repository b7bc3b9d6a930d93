"""What a restarted rank needs, and the files that keep it."""

from nexus.torch.core.state.background import (
    SMALL_BYTES,
    BackgroundThread,
    TimeBudget,
    completed_future,
    is_power_of_two,
)
from nexus.torch.core.state.group_checkpoint import GroupCheckpoint
from nexus.torch.core.state.joint_state import JointState, select_process_state
from nexus.torch.core.state.lean import make_lean
from nexus.torch.core.state.loading import write_gradients
from nexus.torch.core.state.model_index import AggregatorParts, ModelIndex, read_model
from nexus.torch.core.state.named_state import NamedState, count_bytes, flatten, is_stateful
from nexus.torch.core.state.packing import pack, unpack
from nexus.torch.core.state.scheduler_length import last_step
from nexus.torch.core.state.snapshots import (
    Record,
    SavedClock,
    SavedData,
    SavedObjects,
    SavedRates,
    SavedScript,
    SavedStep,
    SavedTrainState,
    SavedUnfrozen,
    SavedVariables,
    Snapshot,
    State,
    SynchronousSnapshot,
    reseed,
)
from nexus.torch.core.state.state_file import Draft, flush_files, to_plain, write_state
from nexus.torch.core.state.train_state import REMEDY, TrainState, has_only_schedulers, log_restored
from nexus.torch.core.state.untrained import UntrainedState

__all__ = [
    "REMEDY",
    "SMALL_BYTES",
    "AggregatorParts",
    "BackgroundThread",
    "Draft",
    "GroupCheckpoint",
    "JointState",
    "ModelIndex",
    "NamedState",
    "Record",
    "SavedClock",
    "SavedData",
    "SavedObjects",
    "SavedRates",
    "SavedScript",
    "SavedStep",
    "SavedTrainState",
    "SavedUnfrozen",
    "SavedVariables",
    "Snapshot",
    "State",
    "SynchronousSnapshot",
    "TimeBudget",
    "TrainState",
    "UntrainedState",
    "completed_future",
    "count_bytes",
    "flatten",
    "flush_files",
    "has_only_schedulers",
    "is_power_of_two",
    "is_stateful",
    "last_step",
    "log_restored",
    "make_lean",
    "pack",
    "read_model",
    "reseed",
    "select_process_state",
    "to_plain",
    "unpack",
    "write_gradients",
    "write_state",
]
