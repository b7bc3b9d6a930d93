"""A rank in its job: its processes, its log, its files, and its end."""

from nexus.torch.core.rank.agreement import THIS_RELEASE, gather_durable, gather_with_release
from nexus.torch.core.rank.ending import DifferentWeights, Refusal, disagree, refusing
from nexus.torch.core.rank.messages import log, show_log
from nexus.torch.core.rank.replica import HAS_PROCESSES, Place, replica
from nexus.torch.core.rank.task_files import OWN_FOLDER, RESUMED, has_past, job_ends, own_folder, patience_s, task_path
from nexus.torch.core.rank.versions import TORCH_VERSION, uncompiled

__all__ = ["DifferentWeights", "HAS_PROCESSES", "OWN_FOLDER", "Place", "RESUMED", "Refusal", "THIS_RELEASE", "TORCH_VERSION", "disagree",
           "gather_durable", "gather_with_release", "has_past", "job_ends", "log", "own_folder", "patience_s", "refusing", "replica",
           "show_log", "task_path", "uncompiled"]
