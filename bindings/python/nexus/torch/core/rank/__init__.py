"""A rank in its job: its processes, its log, its files, and its end."""

from nexus.torch.core.rank.activity import activity
from nexus.torch.core.rank.agreement import gather_durable
from nexus.torch.core.rank.ending import DifferentWeights, Refusal, record_disagreement, refusing
from nexus.torch.core.rank.messages import log, show_log
from nexus.torch.core.rank.replica import HAS_PROCESSES, Place, replica
from nexus.torch.core.rank.table import SharedTable
from nexus.torch.core.rank.task_files import (
    OWN_FOLDER,
    RESUMED,
    is_job_ending,
    may_have_trained_before,
    own_folder,
    patience_s,
    task_path,
)
from nexus.torch.core.rank.versions import TORCH_VERSION, uncompiled

__all__ = [
    "HAS_PROCESSES",
    "OWN_FOLDER",
    "RESUMED",
    "TORCH_VERSION",
    "DifferentWeights",
    "Place",
    "Refusal",
    "SharedTable",
    "activity",
    "gather_durable",
    "is_job_ending",
    "log",
    "may_have_trained_before",
    "own_folder",
    "patience_s",
    "record_disagreement",
    "refusing",
    "replica",
    "show_log",
    "task_path",
    "uncompiled",
]
