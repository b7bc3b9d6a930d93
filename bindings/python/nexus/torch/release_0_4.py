"""What running ranks of release 0.4.0 expect. The release after 0.5.0 deletes this file, and the branches that call it.

These ranks send no ``Hello``, and their arrays cannot grow. They look for some facts in signs, fractions and spare
bits. Stored sync headers have that form too, so their reader is in ``legacy/sync_header.py``, and stays.

Each array here has another name than its successor. So a rank of 0.4.0 that joins later never meets the newer form.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Any

import torch

from nexus.group import Group
from nexus.torch.legacy import sync_header

#: A rank adds this to each byte of a durable gather. Without it, 0.4.0 takes the rank for an earlier release.
GATHER_MARK = 0.375


# ---- DiLoCo in a fixed job ----

#: The name of the header table on the aggregators.
HEADER_TABLE_NAME = "notes"

#: The possible sync intervals after the start of a training, in steps.
_INTERVALS = (20, 30, 50, 70, 100, 150, 200, 300, 500)
#: Ranks wait for their exchanges if that takes at most this share of an interval of at most so many steps.
_WAITING_SHARE_MAX = 0.05
_WAITING_INTERVAL_MAX = 50
#: Otherwise the exchanges run in the background, and take at most this share of the interval.
_BACKGROUND_SHARE_MAX = 0.25
#: The overlap is at least so many times as long as an exchange.
_OVERLAP_MARGIN = 1.5
#: At the start, the interval grows by one step for every so many trained steps.
_START_GROWTH_STEPS = 50
#: At the start, the ranks wait for at most this share of the time.
_START_WAITING_SHARE_MAX = 0.2
#: The start ends when its interval reaches so many steps.
_START_INTERVAL_MAX = 30
#: An interval is at most so many times as long as the training so far.
_LEAP_MAX = 4
#: On a slow link, an interval is at least so many times as long as an exchange.
_SLOW_INTERVAL_MARGIN = 1.1
#: On a slow link, the overlap is at least so many times as long as an exchange, up to one step for each slot.
_SLOW_OVERLAP_MARGIN = 1.75
#: On a slow link, a fragment travels for at most this share of the interval.
_TRAVEL_SHARE_MAX = 1 / 3


def _choose_steady_cycle(exchange_steps: float, fragments: int) -> tuple[int, int]:
    """Returns the sync interval and the overlap, in steps, that release 0.4.0 uses after the start of a training.

    If exchanges are cheap, the ranks wait for them and the overlap is 0. Otherwise exchanges run in the background.

    Args:
        exchange_steps: The duration of an exchange, in training steps.
        fragments: The number of slices in which the weights travel.
    """
    for interval in _INTERVALS:
        if interval <= _WAITING_INTERVAL_MAX and exchange_steps <= _WAITING_SHARE_MAX * interval:
            return interval, 0
    long_enough = [interval for interval in _INTERVALS if exchange_steps <= _BACKGROUND_SHARE_MAX * interval]
    interval = min(long_enough, default=_INTERVALS[-1])
    overlap_min = fragments // 2 + 1  # Two fragments travel at a time.
    return interval, max(math.ceil(_OVERLAP_MARGIN * exchange_steps), overlap_min)


def _choose_slow_cycle(exchange_steps: float, measurements: Any) -> tuple[int, int]:
    """Returns the sync interval and the overlap, in steps, that release 0.4.0 uses on a slow link.

    There the exchanges follow each other almost without a pause.

    Args:
        exchange_steps: The duration of an exchange, in training steps.
        measurements: Has the steps so far and in total, and the number of slices (fragments) of the weights.
    """
    slots = measurements.fragments + 1
    # With fewer steps than slots, some pairs of fragments must return within one step.
    overlap_min = max(math.ceil(slots / 2), min(math.ceil(_SLOW_OVERLAP_MARGIN * exchange_steps), slots))
    travel_steps = 2 * exchange_steps / slots
    interval_for_link = math.ceil(max(_SLOW_INTERVAL_MARGIN * exchange_steps + 1, travel_steps / _TRAVEL_SHARE_MAX))
    interval_for_age = min(int(measurements.steps / _START_GROWTH_STEPS), _INTERVALS[0])
    interval = max(interval_for_link, overlap_min + 1, interval_for_age)

    # The last cycle ends with the training, so that the ranks wait for only one exchange there.
    remaining_steps = measurements.total - measurements.steps
    remaining_cycles = int(remaining_steps / interval + _SLOW_INTERVAL_MARGIN - 1)
    if remaining_cycles > 0:
        interval = round(remaining_steps / remaining_cycles)
    overlap = max(math.ceil(_OVERLAP_MARGIN * exchange_steps), overlap_min)
    return min(interval, _INTERVALS[-1]), overlap


def choose_cycle(overlap: int | None, measurements: Any, is_slow: bool) -> tuple[int, int]:
    """Returns the sync interval and the overlap, in steps, that ranks of 0.4.0 choose if the script gives no ``every``.

    All ranks of a job must choose the same values, so newer ranks use this rule while the job has a rank of 0.4.0.

    Args:
        overlap: The script's argument ``overlap``.
        measurements: The times of a step and of an exchange, and the steps so far and in total.
        is_slow: Whether the link between the ranks is slow.
    """
    exchange_steps = measurements.exchange_seconds / measurements.step_seconds if measurements.step_seconds else 0
    if is_slow:
        return _choose_slow_cycle(exchange_steps, measurements)
    steady_interval, steady_overlap = _choose_steady_cycle(exchange_steps, measurements.fragments)
    if overlap:  # The script does not want to wait.
        return steady_interval, overlap

    # A training starts with short intervals, and waits for its exchanges until it has reached the steady interval.
    interval_for_age = int(measurements.steps / _START_GROWTH_STEPS)
    interval_for_waiting = math.ceil(exchange_steps / _START_WAITING_SHARE_MAX - exchange_steps)
    start_interval = max(interval_for_age, interval_for_waiting)
    interval = min(steady_interval, int(_LEAP_MAX * measurements.steps))
    if start_interval < _START_INTERVAL_MAX:
        interval = min(interval, start_interval)
    if interval == steady_interval and overlap is None:
        return interval, steady_overlap
    return max(interval, 1), 0


def encode_sync_header(header: Any) -> bytes:
    """Encodes a rank's status message as release 0.4.0 does, packing some facts into signs, bits and other fields."""
    row = sync_header.Row(**{name: getattr(header, name) for name in sync_header.Row._fields})
    packed_seed = header.seed | (header.level << sync_header.SEED_BITS)
    if header.grows:
        packed_seed |= sync_header.GROWS
    row = row._replace(seed=packed_seed)

    if header.kind == sync_header.TRAINING:
        # The sign of "total" says that this rank knows slow links, and that of "step_seconds" that its link is slow.
        row = row._replace(has_state=header.has_time_for_snapshot, total=-float(header.total))
        if header.is_slow:
            row = row._replace(step_seconds=-header.step_seconds)
        if header.grows:
            lean_bit = 1 if header.is_lean else 0
            row = row._replace(generation=(header.generation & ~1) | lean_bit)
    elif header.kind == sync_header.FINISHED:
        sketch_fields = dict(zip(sync_header.SKETCH_FIELDS, sync_header.SKETCH.unpack(header.sketch)))
        row = row._replace(batches=header.frozen, **sketch_fields)
    elif header.kind == sync_header.LOST:
        row = row._replace(is_set=True)
    else:  # OFFER
        row = row._replace(is_set=header.is_lean, outer_momentum=1.0 if header.has_momentum else 0.0)
    return sync_header.ROW.pack(*row)


def encode_sync_headers(headers: Mapping[int, Any]) -> bytes:
    """Encodes sync headers, given by rank, as a header table that a rank of 0.4.0 can read in a checkpoint.

    A rank without a header gets a row of zeros.
    """
    row_count = max(headers, default=-1) + 1
    empty_row = bytes(sync_header.ROW.size)
    return b"".join(encode_sync_header(headers[rank]) if rank in headers else empty_row for rank in range(row_count))


# ---- DistributedDataParallel ----

#: In a larger job, ranks of 0.4.0 send the whole model at the start, and do not compare a stream.
RANKS_WITH_CHECKSUMS_MAX = 32
#: The name of the array in which the ranks compare the checksums of their tensors at the start.
CHECKSUMS_NAME = "values at the start"
#: A rank sets this bit in the first of these checksums.
CHECKSUM_MARK = 1 << 32

#: A restarted rank 0 adds this number to the seed that it broadcasts.
_RESTARTED_MARK = 1 << 24
#: A rank adds these fractions to the first number of its header if it writes a checkpoint, or confirms its results.
_WRITING_MARK = 0.25
_CONFIRMING_MARK = 2**-12
_CONFIRMING_RANKS_MAX = 512


def gather_digests(group: Group, digest: bytes) -> list[bytes]:
    """Returns the checksum (digest) of each rank, through an ``all_gather`` in the form of release 0.4.0.

    That form is a bitwise OR of an array with a place for each rank. The array ends with an unused 32-bit word, in
    which each rank must set its bit.
    """
    size = len(digest)
    rank_bit = 1 << (group.rank % 32)
    array = bytearray(group.world_size * size) + rank_bit.to_bytes(4, "little")
    array[group.rank * size : (group.rank + 1) * size] = digest
    group.all_reduce(torch.frombuffer(array, dtype=torch.int32), "or", name="all_gather")
    return [bytes(array[rank * size : (rank + 1) * size]) for rank in range(group.world_size)]


def broadcast_start(group: Group, seed: int, is_restarted: bool) -> tuple[int, bool]:
    """Returns rank 0's ``seed`` and ``is_restarted`` on all ranks. Release 0.4.0 broadcasts both in one number."""
    packed = seed + _RESTARTED_MARK if is_restarted else seed
    received = int(group.broadcast(torch.tensor([packed], device="cpu")))
    return received % _RESTARTED_MARK, received >= _RESTARTED_MARK


class PackedHeaderCodec:
    """The codec for the header that precedes the gradients of each step, in the form of release 0.4.0.

    The header has three numbers. The first counts the active ranks, and has two marks in its fraction.
    """

    name = "notes"  # The name of the array that begins with the header.
    size = 3

    def __init__(self, world: int):
        self._world = world

    def encode(self, header: Any) -> list[float]:
        """Returns this rank's header as three numbers. Two flags travel as fractions of the first number."""
        active_with_marks = header.active + _WRITING_MARK * header.writing
        if header.confirming and self._world <= _CONFIRMING_RANKS_MAX:
            active_with_marks += _CONFIRMING_MARK
        return [active_with_marks, header.checksum, header.square]

    def decode(self, means: Sequence[float]) -> dict[str, int]:
        """Returns each field of the header as its sum over the ranks, given the means of the three encoded numbers.

        The marks only tell whether one rank writes a checkpoint, and whether all ranks confirm their results.
        """
        active_with_marks, checksum, square = (mean * self._world for mean in means)
        quarters_in_fraction = round(active_with_marks / _WRITING_MARK) % 4
        all_confirm = round((active_with_marks - self._world) / _CONFIRMING_MARK) == self._world
        return {
            "active": round(active_with_marks),
            "writing": 1 if quarters_in_fraction == 1 else 0,
            "confirming": self._world if all_confirm else 0,
            "checksum": round(checksum),
            "square": round(square),
        }
