"""What the ranks of an elastic job agree on: the timeline, passes, leases of batches, and rounds.

``nexus.torch.diloco`` uses it. A loop of its own needs it together with ``group.base`` and ``group.merge``.
``nexus_elastic.h`` describes the same calls for C.
"""

from __future__ import annotations

import ctypes as c
import logging
import math
import os
import threading
import time
from enum import IntEnum
from typing import TYPE_CHECKING, Any, NamedTuple

from nexus import _library
from nexus.errors import Cancelled, Deadline, Invalid

if TYPE_CHECKING:
    from nexus.group import Group

_NOTE_BYTES_MAX = 65536
_STATE_BYTES_MAX = 2 << 20
#: Seconds for which a call stays in C, where Ctrl-C does not reach it.
_SLICE = 0.1
#: Seconds that the first answer may take.
_PATIENCE = 600.0
#: After so many seconds, and then at doubling times, the log says that it has not come.
_NOTICE = 15.0


class Pace(NamedTuple):
    """How the group merges."""

    every: int
    """Batches of the fastest rank in a cycle. A slow link of a prompt rank makes cycles longer."""
    waits: bool
    """Ranks wait for the result of a round before their next step."""
    learning_rate: float
    momentum: float


class Lease(NamedTuple):
    """Batches that this rank must train: about 50 ms of work, and at least one batch."""

    number: int
    """The open pass."""
    origin: int
    """The pass whose order the range is in. It is an earlier one for ranges that were freed late."""
    start: int
    stop: int


class Round(NamedTuple):
    """A fragment that this rank must merge, with the arguments of ``group.merge``."""

    number: int
    fragment: int
    learning_rate: float
    momentum: float
    waits: bool
    grace: float
    """In seconds."""
    expected: tuple[int, ...]
    closing: bool
    """It belongs to the cycle that ends a pass."""


class Status(NamedTuple):
    """What this rank knows about the group. Within a timeline, ``cycle``, ``passes`` and ``progress`` only grow."""

    timeline: int
    """0: there is none. Timelines grow, but not by 1. After a change, this rank does not train and has no pass, leases
    or rounds: read the base again, then call ``train`` and ``begin_pass``."""
    is_founder: bool
    """This rank must begin a timeline: it is the lowest rank, and no running rank knows one."""
    is_leader: bool
    """This is the lowest prompt rank with a good uplink: it proposes, logs and writes checkpoints."""
    seed: int
    cycle: int
    """Cycles opened."""
    passes: int
    """Passes that have ended, with their closing cycle opened. Drop the leases of these passes."""
    note: bytes
    """Of the newest pass that has begun, from the first rank that began it."""
    note_pass: int
    """That pass; -1: none."""
    progress: int
    """The group's trained batches, each once."""
    pass_progress: int
    """The same of the open pass."""
    repeated: int
    """Batches trained twice."""
    dropped: int
    """Batches freed after their pass, and not trained again yet."""
    ranks: int
    """Ranks that train."""
    merged: bool
    """All that this rank has trained is merged, it owes no round, and after a pass no healthy rank is late."""
    waits_for: str
    """Why there are no leases, for example fewer than ``gang.min`` ranks; or empty."""


class Role(IntEnum):
    """What the group expects of a rank, by the rate of its link. See :meth:`Coordinator.propose_roles`."""

    PROMPT = 0
    """Rounds and the end of a pass wait for it."""
    LATE = 1
    """Nothing waits for it. It should lower its weight, and drop its change in a closing round."""
    IDLE = 2
    """It should drop each change. It gets hardly any leases, and a stream does not count its batches."""


class LinkClass(NamedTuple):
    """Ranks whose links are similar. The last four fields describe the fastest of these ranks. 0 is not known."""

    rate: int = 0
    """Bytes a second of the slowest of their uplinks; 0: none is slow."""
    ranks: int = 1
    speed: float = 0
    """Batches that they train in a second."""
    exchange_seconds: float = 0
    """Their mean time for an exchange of all fragments."""
    step_seconds: float = 0
    step_size: float = 1
    """Batches of one process in a step."""
    period: int = 1
    """Steps for an update of the model."""
    cores: int = 0


class Links(NamedTuple):
    """The role and the uplink of this rank, and the links of all ranks that train."""

    role: Role
    rate: int
    classes: tuple[LinkClass, ...]
    """The fastest links first. It is empty until the coordinator has told them."""


class Rank0(NamedTuple):
    """What rank 0 has last said with :meth:`Coordinator.follow`. 0 is not known."""

    position: float
    rate: float
    has_ended: bool
    """Its program has ended the training."""


class _Rank0(c.Structure):
    """``nexus_rank_0_t``."""

    _fields_ = [("position", c.c_double), ("rate", c.c_double), ("has_ended", c.c_int)]


class _LinkClass(c.Structure):
    """``nexus_link_class_t``."""

    _fields_ = list(zip(LinkClass._fields, [c.c_uint64] * 2 + [c.c_double] * 4 + [c.c_uint64] * 2))


class _Links(c.Structure):
    """``nexus_links_t``."""

    _fields_ = [("role", c.c_int), ("rate", c.c_uint64), ("count", c.c_size_t), ("classes", _LinkClass * 32)]


class _Pace(c.Structure):
    """``nexus_pace_t``."""

    _fields_ = [("every", c.c_uint64), ("waits", c.c_int), ("learning_rate", c.c_double), ("momentum", c.c_double)]


class _Lease(c.Structure):
    """``nexus_lease_t``."""

    _fields_ = [(name, c.c_uint64) for name in Lease._fields]


class _Round(c.Structure):
    """``nexus_round_t``."""

    _fields_ = [
        ("number", c.c_uint64),
        ("fragment", c.c_int),
        ("waits", c.c_int),
        ("closing", c.c_int),
        ("learning_rate", c.c_double),
        ("momentum", c.c_double),
        ("grace_us", c.c_int64),
        ("expected", c.POINTER(c.c_int)),
        ("expected_count", c.c_size_t),
    ]


class _Status(c.Structure):
    """``nexus_elastic_status_t``."""

    _fields_ = [
        ("changes", c.c_uint64),
        ("timeline", c.c_uint64),
        ("seed", c.c_uint64),
        ("cycle", c.c_uint64),
        ("passes", c.c_uint64),
        ("begun", c.c_uint64),
        ("progress", c.c_uint64),
        ("pass_progress", c.c_uint64),
        ("repeated", c.c_uint64),
        ("dropped", c.c_uint64),
        ("ranks", c.c_int),
        ("is_answered", c.c_int),
        ("is_founder", c.c_int),
        ("is_leader", c.c_int),
        ("is_merged", c.c_int),
        ("waits_for", c.c_char * 200),
    ]


def _unsigned(what: str, value: int, bits: int = 64) -> int:
    """ctypes would cut off the upper bits."""
    if not 0 <= value < 1 << bits:
        raise Invalid(f"{what}: expected a number from 0 to 2**{bits} - 1, found {value}")
    return value


class Coordinator:
    """This rank's connection to the coordinator of an elastic job. A process has one at a time.

    model: a hash of the model's layout, 64 bits. seed: 64 bits; that of the founder counts. fragments: 1 to 64.
    width: the batches that this rank trains side by side, one on each of its processes. For ``Pace.every`` they are one.

    Only the constructor and :meth:`wait` block. The other calls cost microseconds, and any thread may make them. The
    constructor, or a later call, raises :class:`nexus.Invalid` if the group has another model or other fragments.

    A rank that makes no call except :meth:`status` and :meth:`state` for three of its steps, and at least 2 s, counts as
    stalled until its next call: rounds do not expect it, and at the end of a pass others repeat its unmerged batches.
    """

    def __init__(self, group: Group, *, model: int, seed: int, fragments: int, width: int = 1) -> None:
        self._handle = c.c_void_p()
        self._lock = threading.Lock()  # of the handle, and of the round that it returns
        self._group = group
        self._raw = _Status()  # the last one that the program has seen
        self._changes = 0  # at the end of the last wait
        self._note = (0, 0, b"")  # timeline, passes begun, bytes
        self._handle.value = _library.call(
            "nexus_elastic_new",
            group._live(),
            _unsigned("model", model),
            _unsigned("seed", seed),
            _unsigned("fragments", fragments, 31),
        )
        try:
            self._locked("nexus_elastic_set_width", _unsigned("width", width))
            self._wait_for_answer()
        except BaseException:
            self.close()
            raise

    def _wait_for_answer(self) -> None:
        began, notice = time.monotonic(), _NOTICE
        while True:
            reason = self.wait(_SLICE).waits_for
            if self._raw.is_answered:
                return
            seconds = time.monotonic() - began
            text = f"rank {self._group.rank} has waited {seconds:.0f} s: {reason}"
            if seconds > _PATIENCE:
                raise Deadline(text)
            if seconds > notice:
                notice *= 2
                logging.getLogger("nexus").info("%s", text)

    def _call(self, function: str, *arguments: Any) -> None:
        if not self._handle:
            raise Cancelled("the coordinator of this rank is closed")
        _library.call(function, self._handle, *arguments)

    def _locked(self, function: str, *arguments: Any) -> None:
        with self._lock:
            self._call(function, *arguments)

    def status(self) -> Status:
        """Returns what this rank knows now."""
        return self._read(waited=False)

    def _read(self, waited: bool) -> Status:
        raw = _Status()
        with self._lock:
            self._call("nexus_elastic_status", c.byref(raw))
            while self._note[:2] != (raw.timeline, raw.begun):
                room, size, before = c.create_string_buffer(_NOTE_BYTES_MAX), c.c_size_t(), (raw.timeline, raw.begun)
                self._call("nexus_pass_note", room, len(room), c.byref(size))
                self._note = (*before, c.string_at(room, size.value))
                self._call("nexus_elastic_status", c.byref(raw))  # the next pass may have begun meanwhile
            self._raw, note = raw, self._note[2]
            if waited:
                self._changes = raw.changes
        return Status(
            raw.timeline,
            bool(raw.is_founder),
            bool(raw.is_leader),
            raw.seed,
            raw.cycle,
            raw.passes,
            note,
            raw.begun - 1,
            raw.progress,
            raw.pass_progress,
            raw.repeated,
            raw.dropped,
            raw.ranks,
            bool(raw.is_merged),
            raw.waits_for.decode("utf-8", "replace"),
        )

    def wait(self, timeout: float) -> Status:
        """Waits until the status, the leases or the rounds have changed since the last call of this method, at most
        ``timeout`` seconds. The end of a ``group.merge`` does not end the wait."""
        deadline, changed = time.monotonic() + timeout, c.c_int()
        while True:
            left = max(deadline - time.monotonic(), 0.0)
            # Without the lock, so that other threads can call. The group keeps what this call uses.
            _library.call(
                "nexus_elastic_wait",
                self._group._live(),
                self._changes,
                math.ceil(1000 * min(left, _SLICE)),
                c.byref(changed),
            )
            if changed.value or left <= _SLICE:
                return self._read(waited=True)

    # ---- timelines -------------------------------------------------------------------------------------

    def begin_timeline(self, saved: bytes | None) -> int:
        """Returns the number of a new timeline. Only the founder calls it; then it sets the parameters.

        saved: from :meth:`state`; None: the beginning. Raises :class:`nexus.Corrupt` if it is damaged,
        :class:`nexus.Invalid` if it is of another model, and :class:`nexus.Conflict` if this rank is no longer the founder.
        """
        number = c.c_uint64()
        self._locked("nexus_timeline_begin", saved, len(saved or b""), c.byref(number))
        return number.value

    def begin_timeline_at(self, seed: int, number: int, batches: int, done: int, before: int, note: bytes) -> int:
        """The same for a training that had no coordinator so far. A pass is open, as after :meth:`begin_pass`.

        done: its first batches, which are merged. before: the progress without these.
        """
        timeline, counts = (
            c.c_uint64(),
            {"seed": seed, "number": number, "batches": batches, "done": done, "before": before},
        )
        self._locked(
            "nexus_timeline_begin_at", *map(_unsigned, counts, counts.values()), note, len(note), c.byref(timeline)
        )
        return timeline.value

    def publish_timeline(self) -> None:
        """Says that the founder has set the parameters. ``status.timeline`` changes for all, and here at once."""
        self._locked("nexus_timeline_publish")

    def report_lost(self, timeline: int | None = None) -> None:
        """Says that the parameters of a timeline are gone; None: of that in the last status. A founder is chosen again."""
        self._locked("nexus_timeline_lost", self._raw.timeline if timeline is None else _unsigned("timeline", timeline))

    def train(self, on: bool) -> None:
        """Says whether this rank has the base of the timeline in the last status, and takes part. Then rounds expect it,
        and it counts for ``gang.min``. False frees its leases and its unmerged batches."""
        self._locked("nexus_elastic_train", self._raw.timeline if on else 0)

    def propose(self, pace: Pace) -> None:
        """Proposes how to merge from now on. The proposal of the leader counts."""
        raw = _Pace(_unsigned("every", pace.every), bool(pace.waits), pace.learning_rate, pace.momentum)
        self._locked("nexus_elastic_propose", c.byref(raw))

    def propose_roles(self, own: LinkClass, prompt_rate: int, late_rate: int) -> None:
        """Describes this rank, and proposes the uplinks that a prompt and a late rank need; 0 proposes nothing.

        The proposal of the rank with the fastest link counts. A rank that never makes this call is always prompt.
        A rank drops a change by a merge with the weight 0, which it reports as not accepted."""
        rates = _unsigned("prompt_rate", prompt_rate), _unsigned("late_rate", late_rate)
        self._locked("nexus_elastic_propose_roles", c.byref(_LinkClass(*own)), *rates)

    def links(self) -> Links:
        raw = _Links()
        self._locked("nexus_elastic_links", c.byref(raw))
        classes = (LinkClass(*(getattr(one, name) for name in LinkClass._fields)) for one in raw.classes[: raw.count])
        return Links(Role(raw.role), raw.rate, tuple(classes))

    # ---- passes and leases -----------------------------------------------------------------------------

    def set_step(self, batches: int) -> None:
        """Says that this rank cuts steps of its own size out of its leases, each of up to so many batches of the group.

        Ranks may then begin a pass with different lengths. The first one counts, so its note must say what a batch is.
        After a step that leaves a batch unfinished, also call :meth:`trained` with 0 batches."""
        self._locked("nexus_elastic_set_step", _unsigned("batches", batches))

    def begin_pass(self, number: int, batches: int, note: bytes) -> None:
        """Enters a pass; the first is 0. This ends all earlier passes for all ranks. Call it after :meth:`train`.
        It does nothing if the pass has ended.

        batches: of the undivided loader, the same on all ranks; 0: a stream, which has no leases and ends with
            :meth:`end_pass`, or without a closing cycle when a later pass begins.
        note: at most 64 KiB. The first note counts: it is in the status once ``note_pass`` has reached ``number``.
        """
        self._locked("nexus_pass_begin", _unsigned("number", number), _unsigned("batches", batches), note, len(note))

    def end_pass(self, number: int) -> None:
        """Ends a pass for all ranks, as after ``break``. ``status.passes`` follows when the closing cycle opens."""
        self._locked("nexus_pass_end", _unsigned("number", number))

    def leave_pass(self, number: int, batches: int) -> None:
        """Says that this rank's loop has left a pass after so many batches of the group, and gives its leases back.

        The pass ends when all batches before the place of rank 0 are trained, or when no rank can train on. The
        untrained batches before that place then go into the next pass, and later ones are skipped."""
        self._locked("nexus_pass_leave", _unsigned("number", number), _unsigned("batches", batches))

    def share(self) -> float:
        """Returns which part of the untrained batches this rank will get at the present speeds, from 0 to 1."""
        share = c.c_double()
        self._locked("nexus_pass_share", c.byref(share))
        return share.value

    def follow(self, position: float, rate: float) -> Rank0:
        """Tells the learning rate that this rank has at a position of its training, and returns that of rank 0."""
        raw = _Rank0()
        self._locked("nexus_elastic_follow", position, rate, c.byref(raw))
        return Rank0(raw.position, raw.rate, bool(raw.has_ended))

    def next_lease(self) -> Lease | None:
        """Returns the next batches to train; None: there are none now. It requests leases ahead by itself.

        A rank may hold any number of leases. After None, train those that it holds. Then merge the rounds that are open,
        :meth:`wait`, and ask again, until ``status.passes`` is above the pass.
        """
        raw = _Lease()
        self._locked("nexus_lease_next", c.byref(raw))
        return Lease(raw.number, raw.origin, raw.start, raw.stop) if raw.stop else None

    def trained(self, lease: Lease | None, batches: int = 1) -> None:
        """Says that the next ``batches`` of this lease are in the model. None: batches of a stream.

        Each batch of a lease must be reported, also one that the loop has skipped."""
        self._locked("nexus_lease_trained", c.byref(_Lease(*lease)) if lease else None, _unsigned("batches", batches))

    # ---- rounds ----------------------------------------------------------------------------------------

    def next_round(self) -> Round | None:
        """Returns the round to send now, or None. Call it after each step until it returns None or no buffer is free,
        and while this rank is idle. It returns the same fragment until :meth:`send`.

        It takes the fragment that has waited longest, among those that are not on their way, with its newest round."""
        raw = _Round()
        with self._lock:
            self._call("nexus_round_next", c.byref(raw))
            if not raw.number:
                return None
            return Round(
                raw.number,
                raw.fragment,
                raw.learning_rate,
                raw.momentum,
                bool(raw.waits),
                raw.grace_us / 1e6,
                tuple(raw.expected[: raw.expected_count]),
                bool(raw.closing),
            )

    def send(self, round: Round) -> int:
        """Says that the fragment is copied now. Returns the batches trained since its last send: the weight. A rank
        with weight 0 merges too, to get the result. In a repeated closing cycle it is the weight of the first one."""
        weight = c.c_uint64()
        self._locked("nexus_round_send", round.number, c.byref(weight))
        return weight.value

    def sent(self, round: Round, accepted: bool, late: bool) -> None:
        """Says that the merge has ended. A late push is accepted. After a rejected one, the batches in it become free,
        and the rank simply trains on from the new base.

        late: as the merge says."""
        self._locked("nexus_round_sent", round.number, bool(accepted), bool(late))

    def request_cycle(self) -> None:
        """Opens one round of each fragment as soon as possible. ``status.merged`` is False until this rank has merged
        them. After a pass, its closing cycle serves instead."""
        self._locked("nexus_round_request_cycle")

    def state(self) -> bytes | None:
        """Returns the position for a checkpoint. It is a few cycles old, so that this rank's base contains all
        batches that it calls done. None: this rank has joined too recently to know one, so write no checkpoint yet.

        After a pass that is merged, ``train(False)`` makes it the end of that pass: the position of the final model."""
        room, size = c.create_string_buffer(4096), c.c_size_t()
        self._locked("nexus_elastic_state", room, len(room), c.byref(size))
        if size.value > len(room):
            room = c.create_string_buffer(_STATE_BYTES_MAX)
            self._locked("nexus_elastic_state", room, len(room), c.byref(size))
        return c.string_at(room, size.value) or None

    def base_progress(self) -> int:
        """Returns the part of ``status.progress`` that this rank's base surely contains."""
        progress = c.c_uint64()
        self._locked("nexus_elastic_base_progress", c.byref(progress))
        return progress.value

    def close(self) -> None:
        """Leaves the training. Unmerged batches become free."""
        if os.getpid() == self._group._pid:
            with self._lock:
                _library.library.nexus_elastic_destroy(c.byref(self._handle))
