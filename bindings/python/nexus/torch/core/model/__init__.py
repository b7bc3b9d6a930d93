"""The tensors of a model: which ones train, and what has changed them."""

from nexus.torch.core.model.same_model import SEED_ADVICE, abbreviate_names, tensors_of
from nexus.torch.core.model.step_detector import StepDetector
from nexus.torch.core.model.tensors import (
    ModelTensors,
    TensorsByName,
    as_real,
    count_floats,
    drop_gradients,
    optimized_tensors,
    read_gradient_versions,
    read_gradients,
    split_into_pieces,
    sum_bytes,
)
from nexus.torch.core.model.weights import (
    UNDONE_MESSAGE,
    LoadDetector,
    UndoDetector,
    WeightWatch,
    record_events,
    rows_differ,
    sample_weights,
    sketch_weights,
    sketches_are_close,
    wait_for_gpus,
)

__all__ = [
    "SEED_ADVICE",
    "UNDONE_MESSAGE",
    "LoadDetector",
    "ModelTensors",
    "StepDetector",
    "TensorsByName",
    "UndoDetector",
    "WeightWatch",
    "abbreviate_names",
    "as_real",
    "count_floats",
    "drop_gradients",
    "optimized_tensors",
    "read_gradient_versions",
    "read_gradients",
    "record_events",
    "rows_differ",
    "sample_weights",
    "sketch_weights",
    "sketches_are_close",
    "split_into_pieces",
    "sum_bytes",
    "tensors_of",
    "wait_for_gpus",
]
