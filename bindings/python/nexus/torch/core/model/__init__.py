"""The tensors of a model: which ones train, and what has changed them."""

from nexus.torch.core.model.same_model import SEED, explain_drift, name_some, tensors_of
from nexus.torch.core.model.tensors import (
    ByName,
    Tensors,
    as_real,
    count_floats,
    cut,
    drop_gradients,
    mark_gradients,
    optimized,
    read_gradients,
    sum_bytes,
)
from nexus.torch.core.model.weights import (
    UNDONE,
    Loads,
    Undoing,
    WeightWatch,
    are_close,
    differ,
    record_events,
    sample,
    sketch,
)
from nexus.torch.core.model.writes import Writes

__all__ = [
    "SEED",
    "UNDONE",
    "ByName",
    "Loads",
    "Tensors",
    "Undoing",
    "WeightWatch",
    "Writes",
    "are_close",
    "as_real",
    "count_floats",
    "cut",
    "differ",
    "drop_gradients",
    "explain_drift",
    "mark_gradients",
    "name_some",
    "optimized",
    "read_gradients",
    "record_events",
    "sample",
    "sketch",
    "sum_bytes",
    "tensors_of",
]
