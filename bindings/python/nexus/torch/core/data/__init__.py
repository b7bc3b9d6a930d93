"""How the ranks compare their data, and divide it."""

from nexus.torch.core.data.checksums import checksum, describe_loader, identify_batch
from nexus.torch.core.data.division import (
    DIFFERENT_DATA_MESSAGE,
    GIVE_ALL_DATA_ADVICE,
    DividedData,
    resize_data,
    undo_process_division,
)
from nexus.torch.core.data.epochs import EpochIterator, EpochListener, Position
from nexus.torch.core.data.fingerprint import Difference, DifferenceKind, Fingerprint, take_fingerprint
from nexus.torch.core.data.loaders import can_divide, find_length
from nexus.torch.core.data.order import Order
from nexus.torch.core.data.rota import Rota
from nexus.torch.core.data.share import Share
from nexus.torch.core.data.streams import Stream

__all__ = [
    "DIFFERENT_DATA_MESSAGE",
    "GIVE_ALL_DATA_ADVICE",
    "Difference",
    "DifferenceKind",
    "DividedData",
    "EpochIterator",
    "EpochListener",
    "Fingerprint",
    "Order",
    "Position",
    "Rota",
    "Share",
    "Stream",
    "can_divide",
    "checksum",
    "describe_loader",
    "find_length",
    "identify_batch",
    "resize_data",
    "take_fingerprint",
    "undo_process_division",
]
