"""How the ranks divide the data, and compare it."""

from nexus.torch.core.data.checksums import checksum, describe, identify
from nexus.torch.core.data.division import GIVE_ALL, Data, make_whole, resize_data
from nexus.torch.core.data.fingerprint import Difference, Fingerprint, Kind, take_fingerprint
from nexus.torch.core.data.loaders import can_divide, find_length
from nexus.torch.core.data.order import Order
from nexus.torch.core.data.passes import Owner, Passes, Position
from nexus.torch.core.data.share import Share
from nexus.torch.core.data.streams import Stream

__all__ = [
    "Data",
    "Difference",
    "Fingerprint",
    "GIVE_ALL",
    "Kind",
    "Order",
    "Owner",
    "Passes",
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
