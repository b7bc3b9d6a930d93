"""The checkpoint from which a training continues when ranks and aggregators have lost their state.

The worker copies these files to the masters, and fetches one when a rank asks for it. That side is
actors/chunks/worker/group_files.h."""

from __future__ import annotations

import json
import math
import os
import re
import shutil
import struct
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import torch

from nexus.errors import Cancelled, Corrupt
from nexus.group import Group
from nexus.torch.core.rank import OWN_FOLDER, has_past, log, own_folder, patience_s
from nexus.torch.core.rank.hello import RELEASE_0_5
from nexus.torch.core.state.background import SMALL_BYTES, BackgroundThread
from nexus.torch.core.state.export import Export
from nexus.torch.core.state.model_index import Describe, Parts
from nexus.torch.core.state.regions import Regions
from nexus.torch.core.state.state_file import Draft, RegionSplit, StoredState, read_state

_NAME = re.compile(r"(\d+)-(\d+)\.state")  # progress, rank
_NO_LIMIT = 2**63 - 1
_EXCHANGE = struct.Struct("<QQQd")  # series, progress, step and loss, as in actors/chunks/worker/group_plan.c

_FIRST_S = 2.0
_PAUSE_MIN_S = 5.0
_PAUSE_MAX_S = 600.0
_NOTICE_S = 30.0
_POLL_S = 0.05
_ANSWER_POLLS = 200  # a worker that knows a request answers it within a second


def choose_pause(writing_s: float, before_s: float = math.inf, age_s: float = math.inf) -> float:
    """Returns the seconds until the next checkpoint. Writing takes 2 % of the time, or up to 10 % if the checkpoints
    would be more than ten minutes or age_s apart, or if the one before took less time (before_s)."""
    return max(_PAUSE_MIN_S, min(50 * writing_s, 50 * before_s, age_s, _PAUSE_MAX_S), 10 * writing_s)


def choose_first_copy(model_bytes: int, ranks: int, link_rate: int) -> float:
    """Returns the seconds from the start until the worker copies a checkpoint.

    The first file has learned nearly nothing. So a slow copy waits until it takes only a tenth of the time so far.
    """
    copy_s = model_bytes / ranks / link_rate if link_rate else 0.0
    return min(10 * copy_s, _PAUSE_MAX_S) if copy_s > _FIRST_S else 0.0


def checkpoint_folder() -> Path:
    """Returns the folder of ``nexus_checkpoint_save``: in the rank's own directory, or below ``checkpoint.dir``."""
    lines = Path(os.environ["NEXUS_TASK_FILE"]).read_text(encoding="utf-8").split("\n")
    value = next(line.split(": ", 1)[1] for line in lines if line.startswith("checkpoints: "))
    return Path(json.loads(value) if value.startswith('"') else value)


class GroupCheckpoint:
    """Any rank may write one. The one with the highest progress counts.

    describe: says where a state has the model. written: the progress of the last one. path: of the last result of ``newest``.
    has_newer_base: the aggregators have given that result the parameters of a later exchange.
    """

    path: Path
    has_newer_base = False

    def __init__(self, group: Group, describe: Describe | None = None):
        self._group, self._describe, self.written = group, describe, 0
        self._export = Export(group.rank)
        self._wanted, self._is_final = own_folder() / "model-wanted", False
        own, named = Path(os.environ["NEXUS_TASK_FILE"]).parent, checkpoint_folder()
        self._is_shared = named.parent.resolve() != own.resolve()
        self._folder = (named if self._is_shared else own) / OWN_FOLDER
        self._began, self._background = time.monotonic(), BackgroundThread("checkpoints")
        self._due, self._writing_s, self._is_written = self._began + _FIRST_S, 0.0, False
        # The ranks of an elastic job can begin late, but never before rank 0.
        self._is_beginning = not has_past(group) and (group.rank == 0 or not getattr(group, "min_ranks", 0))
        if self._is_beginning and (self._folder / "final").exists():  # of an earlier job with the same ID
            shutil.rmtree(self._folder, ignore_errors=True)
        with suppress(OSError):  # it tells the worker to delete the states of this rank when the job has ended
            own_folder().mkdir(exist_ok=True)

    def is_due(self) -> bool:
        """Tells whether it is time for :meth:`write`. The answer depends on the clock, so ranks do not agree on it.
        The worker limits the share of the uplink by itself: it skips files."""
        return (time.monotonic() >= self._due or self._wanted.exists()) and self._background.is_idle

    def write(self, progress: int, state: dict[str, Any]) -> bool:
        """Writes a state of plain values and tensors, and deletes all older ones of this rank except one. Logs a
        warning and returns False if the disk refuses."""
        self.start(progress, state)
        self.wait()
        return self._is_written

    def start(
        self,
        progress: int,
        state: dict[str, Any],
        steady: Sequence[torch.Tensor] = (),
        user: BackgroundThread | None = None,
    ) -> None:
        """The same, but a large file is finished in the background. steady: tensors that are copied there too. Only work
        of the user changes them, so that waits meanwhile."""

        def finish(draft: Draft) -> None:
            try:
                draft.copy_steady()
                copied.set()
                draft.finish()
                if is_wanted and not self._is_shared:
                    (self._folder / "send").touch()
                end(None)
            except OSError as error:
                end(error)
            finally:
                copied.set()

        def end(error: OSError | None) -> None:
            if error:
                log.warning(
                    "cannot write the checkpoint %s: %s. After a failure of all ranks, the training continues "
                    "from an older one, or begins again",
                    path,
                    error.strerror or error,
                )
            now, self._is_written = time.monotonic(), not error
            # An elastic job has no snapshots. So it pauses no longer than it has trained, and loses at most half of its work.
            age_s = now - self._began if getattr(self._group, "min_ranks", 0) else math.inf
            self._due, self._writing_s = now + choose_pause(now - began, self._writing_s, age_s), now - began

        self.wait()
        began, copied, self._is_beginning = time.monotonic(), threading.Event(), False
        is_first = not self.written
        path, is_wanted, self.written = (
            self._folder / f"{progress}-{self._group.rank}.state",
            self._wanted.exists(),
            progress,
        )
        try:
            self._wanted.unlink(missing_ok=True)
            self._delete_own(spare=self._list_own()[:1])
            if is_first:
                self._hold_first_copy(sum(tensor.numel() * tensor.element_size() for tensor in steady))
            made = self._make_draft(path, state, steady)
        except OSError as error:
            return end(error)
        if made.size < SMALL_BYTES:
            return finish(made)
        self._background.submit(lambda: finish(made))
        if user:
            user.submit(copied.wait)

    def _hold_first_copy(self, model_bytes: int) -> None:
        if not model_bytes or self._is_shared or has_past(self._group):
            return
        delay_s = choose_first_copy(model_bytes, self._group.world_size, self._group.measure_link(0))
        left_s = self._began + delay_s - time.monotonic()
        if left_s > 0:
            self._folder.mkdir(exist_ok=True)
            (self._folder / "hold").touch()
            os.utime(self._folder / "hold", (time.time() + left_s,) * 2)

    def _make_draft(self, path: Path, state: dict[str, Any], steady: Sequence[torch.Tensor]) -> Draft:
        if not self._describe:
            return Draft(path, state, steady)
        index, split = self._describe(state), None
        has_regions = not self._is_shared and self._group.oldest_release >= RELEASE_0_5
        additions = index.complete(self._export, has_regions)
        if has_regions:
            bases = [(array, list(counts.values())) for array, counts in index.parts.arrays]
            split = RegionSplit(index.lean, bases, self._is_final or index.kind == "elastic", *additions)
        return Draft(
            path, state, steady, lambda offsets, regions: index.encode(offsets, regions, self._is_final), split
        )

    def note_exchange(self, parts: Parts, progress: int, loss: float | None) -> None:
        """Tells the worker what the aggregators have now.
        So it can get that for the last file, even if this rank is killed."""
        note = _EXCHANGE.pack(parts.series, progress, parts.step, math.nan if loss is None else loss)
        with suppress(OSError):
            descriptor = os.open(own_folder() / "exchange", os.O_WRONLY | os.O_CREAT, 0o666)
            try:
                os.write(descriptor, note)
            finally:
                os.close(descriptor)

    def forget_exchange(self) -> None:
        """Another rank writes the checkpoints now."""
        with suppress(OSError):
            (own_folder() / "exchange").unlink()

    def wait(self) -> None:
        """Waits until the last file is finished."""
        self._background.wait()

    def write_final(self, progress: int, state: dict[str, Any], seconds: float = math.inf) -> None:
        """Writes the state of the finished training. Returns when a rank that starts anywhere will find it with
        :meth:`newest`, or logs why it may not. That takes the time of the copy, and at most :func:`patience_s`, so
        the other ranks can wait for this one in any call. They must not leave before.

        A rank that has a file with the same progress on its disk takes that one. seconds: shortens the wait;
        with 0, the worker copies the file while the rank goes on."""
        began, seconds, self._is_final = time.monotonic(), min(seconds, patience_s()), True
        if not self.write(progress, state):
            return
        try:
            if self._is_shared:
                (self._folder / "final").touch()
                self._delete_own(spare=self._list_own()[:1])
                return
            (self._folder / "unsent").unlink(missing_ok=True)
            (self._folder / "send").touch()
            why = self._wait_until_sent(began, seconds) if seconds else None
        except OSError as error:
            why = f"{error.strerror or error} in {self._folder}"
        if why:
            log.warning(
                "the final model is not on the masters: %s. A rank that loses its worker now may not get it", why
            )

    def _wait_until_sent(self, began: float, seconds: float) -> str | None:
        """Returns the reason if the masters do not have the newest file."""
        polls = 0
        while (is_unseen := (self._folder / "send").exists()) or (self._folder / "sending").exists():
            polls += 1
            if self._group.stopping:
                return "the rank must stop"
            if not is_unseen and polls == _ANSWER_POLLS:
                log.info(
                    "the training has ended, and rank %d copies its final checkpoint to the masters, for at most %.0f s. "
                    "nexus job show has the progress",
                    self._group.rank,
                    seconds,
                )
            if is_unseen and polls > _ANSWER_POLLS:
                return "the worker does not answer"
            if time.monotonic() - began > seconds:
                return f"the copy takes more than {seconds:.0f} s, and goes on while this rank runs"
            time.sleep(_POLL_S)
        return "they have no room for it; raise files.checkpoints" if (self._folder / "unsent").exists() else None

    def newest(self) -> tuple[int, dict[str, Any]] | None:
        """Returns the progress and the state of the newest whole checkpoint of any rank; see :func:`read_state` for
        its tensors. Waits while the worker fetches it from the masters, so call it only if the state is needed."""
        self.wait()
        asks = not self._is_shared and not self._is_beginning
        self._is_beginning = False
        if not (found := self._find_newest(asks, _NO_LIMIT)):
            return None
        regions, path = found[1].regions or Regions(), self.path
        if regions.is_lean and not regions.suffices:  # parameters and optimizers should belong together
            older = self._find_newest(asks, found[0])
            if older and not (older[1].regions or Regions()).is_lean:
                found, regions = older, older[1].regions or Regions()
            else:
                self.path = path
                log.warning("the uplink had no room for the optimizers of this checkpoint, so their moments begin anew")
        self.has_newer_base = regions.has_newer_base
        return found

    def _find_newest(self, asks: bool, limit: int) -> tuple[int, StoredState] | None:
        """Considers only a progress below the limit."""
        damaged: dict[Path, int] = {}
        found, below = self._read_newest(damaged, 0, limit), limit
        while asks and (lowest := found[0] + 1 if found else 0) < below:
            self._fetch(lowest, below)
            damaged.clear()
            found = self._read_newest(damaged, lowest, limit) or found
            asks = bool(damaged) and max(damaged.values()) < below
            below = max(damaged.values(), default=0)
        return found

    def _list(self) -> list[tuple[int, Path]]:
        """Returns progress and path of the files, the newest first."""
        matches = ((_NAME.fullmatch(path.name), path) for path in self._folder.glob("*.state"))
        return sorted(((int(match[1]), path) for match, path in matches if match), reverse=True)

    def _list_own(self) -> list[Path]:
        """On a disk of its own, a rank also owns the files that it has fetched."""
        return [
            path for _, path in self._list() if not self._is_shared or path.name.endswith(f"-{self._group.rank}.state")
        ]

    def _delete_own(self, spare: list[Path]) -> None:
        for path in [*self._list_own(), *self._folder.glob(f"*-{self._group.rank}.state.partial")]:
            if path not in spare:
                path.unlink(missing_ok=True)

    def _read_newest(self, damaged: dict[Path, int], lowest: int, limit: int) -> tuple[int, StoredState] | None:
        """Deletes damaged files, and notes their progress."""
        for progress, path in self._list():
            if progress < lowest:
                break
            if progress >= limit:
                continue
            try:
                state, self.path = read_state(path), path
                return progress, state
            except FileNotFoundError:  # its rank has replaced it on a shared disk
                return self._read_newest(damaged, lowest, limit)
            except Corrupt as error:
                log.warning("a checkpoint is skipped: %s", error)
                damaged[path] = progress
                with suppress(OSError):
                    path.unlink()
        return None

    def _fetch(self, lowest: int, below: int) -> None:
        """Lets the worker fetch the newest checkpoint with a progress in this range, if the masters have one."""
        wanted, fetching = (self._folder / f"{verb}-{lowest}-{below}" for verb in ("wanted", "fetching"))
        self._folder.mkdir(exist_ok=True)
        for stale in [*self._folder.glob("wanted-*"), *self._folder.glob("fetching-*")]:
            stale.unlink(missing_ok=True)
        wanted.touch()
        began = noticed = time.monotonic()
        while wanted.exists() or fetching.exists():
            now = time.monotonic()
            if self._group.stopping:
                raise Cancelled("the rank must stop, and does not have its checkpoint yet")
            if now - noticed > _NOTICE_S:
                noticed = now
                log.info(
                    "rank %d has waited %d s for the newest checkpoint from the masters; the log of its worker "
                    "has the details",
                    self._group.rank,
                    now - began,
                )
            time.sleep(_POLL_S)
