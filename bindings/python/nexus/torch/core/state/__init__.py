"""What a restarted rank needs, and the files that keep it."""

from nexus.torch.core.state.background import SMALL_BYTES, BackgroundThread, TimeBudget, finished, is_power_of_two
from nexus.torch.core.state.group_checkpoint import GroupCheckpoint
from nexus.torch.core.state.joint_state import JointState, select_own
from nexus.torch.core.state.lean import shorten
from nexus.torch.core.state.loading import write_gradients
from nexus.torch.core.state.model_index import ModelIndex, Parts, read_model
from nexus.torch.core.state.named_state import NamedState, count_bytes, flatten, is_stateful
from nexus.torch.core.state.packing import pack, unpack
from nexus.torch.core.state.snapshots import (
    Record,
    SavedData,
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
from nexus.torch.core.state.state_file import Draft, flush_files, plain, write_state
from nexus.torch.core.state.train_state import REMEDY, TrainState, has_only_schedulers, last_step, tell_restored
from nexus.torch.core.state.untrained import UntrainedState

__all__ = [
    "REMEDY",
    "SMALL_BYTES",
    "BackgroundThread",
    "Draft",
    "GroupCheckpoint",
    "JointState",
    "ModelIndex",
    "NamedState",
    "Parts",
    "Record",
    "SavedData",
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
    "count_bytes",
    "finished",
    "flatten",
    "flush_files",
    "has_only_schedulers",
    "is_power_of_two",
    "is_stateful",
    "last_step",
    "pack",
    "plain",
    "read_model",
    "reseed",
    "select_own",
    "shorten",
    "tell_restored",
    "unpack",
    "write_gradients",
    "write_state",
]
