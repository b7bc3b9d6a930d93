"""How the ranks compare their data, and divide it."""

from nexus.torch.core.data.checksums import checksum, describe, identify
from nexus.torch.core.data.division import GIVE_ALL, DividedData, make_whole, resize_data
from nexus.torch.core.data.epochs import EpochIterator, EpochListener, Position
from nexus.torch.core.data.fingerprint import Difference, DifferenceKind, Fingerprint, take_fingerprint
from nexus.torch.core.data.loaders import can_divide, find_length
from nexus.torch.core.data.order import Order
from nexus.torch.core.data.share import Share
from nexus.torch.core.data.streams import Stream

__all__ = [
    "GIVE_ALL",
    "Difference",
    "DifferenceKind",
    "DividedData",
    "EpochIterator",
    "EpochListener",
    "Fingerprint",
    "Order",
    "Position",
    "Share",
    "Stream",
    "can_divide",
    "checksum",
    "describe",
    "find_length",
    "identify",
    "make_whole",
    "resize_data",
    "take_fingerprint",
]
