"""The checkpoint from which a training continues when ranks and aggregators have lost their state.

The worker copies these files to the masters, and fetches one when a rank asks for it. That side is
actors/chunks/worker/group_files.h."""

from __future__ import annotations

import ast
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
from typing import Any, NamedTuple

import torch

from nexus.errors import Cancelled, Corrupt
from nexus.group import Group
from nexus.torch.core.rank import OWN_FOLDER, activity, log, may_have_trained_before, own_folder, patience_s
from nexus.torch.core.state import loading
from nexus.torch.core.state.background import SMALL_BYTES, BackgroundThread
from nexus.torch.core.state.export import Exporter
from nexus.torch.core.state.model_index import AggregatorParts, DescribeModel
from nexus.torch.core.state.regions import Regions
from nexus.torch.core.state.state_file import Draft, RegionSplit, StoredState, read_state

#: The name of a checkpoint file has its progress and its rank.
_FILE_NAME = re.compile(r"(\d+)-(\d+)\.state")
_NO_LIMIT = 2**63 - 1
#: Series, progress, step and loss, as in actors/chunks/worker/group_plan.c.
_EXCHANGE_RECORD = struct.Struct("<QQQd")

#: The first checkpoint is due after this time.
_FIRST_S = 2.0
_PAUSE_MIN_S = 5.0
_PAUSE_MAX_S = 600.0
#: The pause between two checkpoints, in multiples of the time that writing one takes.
_USUAL_PAUSE_FACTOR = 50
_SHORTEST_PAUSE_FACTOR = 10
#: The delay of a slow first copy to the masters, in multiples of the time that the copy takes.
_FIRST_COPY_DELAY_FACTOR = 10
#: A rank that waits for a checkpoint says so in its log this often.
_NOTICE_S = 30.0
#: If a lean copy has arrived within the first time, a rank that could begin with it waits the second for the rest.
_QUICK_FETCH_S = 3.0
_WHOLE_FILE_S = 5.0
_POLL_S = 0.05
#: After so many polls, the worker has ignored a request. A worker that knows the request answers it within a second.
_ANSWER_POLLS = 200


def choose_pause(writing_s: float, before_s: float = math.inf, age_s: float = math.inf) -> float:
    """Returns the seconds until the next checkpoint.

    Writing takes 2 % of the time. It takes up to 10 % if the checkpoints would otherwise be more than ten minutes or
    ``age_s`` apart, or if the previous checkpoint took less time.

    Args:
        writing_s: How long the last checkpoint took to write.
        before_s: How long the checkpoint before it took.
        age_s: How long the rank has trained, if the pause should not be longer than that.
    """
    wanted_s = min(_USUAL_PAUSE_FACTOR * writing_s, _USUAL_PAUSE_FACTOR * before_s, age_s, _PAUSE_MAX_S)
    return max(_PAUSE_MIN_S, wanted_s, _SHORTEST_PAUSE_FACTOR * writing_s)


def choose_first_copy_delay(model_bytes: int, ranks: int, link_rate: int) -> float:
    """Returns the seconds from the start of the training until the worker may copy a checkpoint to the masters.

    The model in the first file has learned nearly nothing. So a slow copy waits until it takes only a tenth of the time
    so far.
    """
    copy_s = model_bytes / ranks / link_rate if link_rate else 0.0
    if copy_s > _FIRST_S:
        return min(_FIRST_COPY_DELAY_FACTOR * copy_s, _PAUSE_MAX_S)
    return 0.0


def checkpoint_folder() -> Path:
    """Returns the folder of ``nexus_checkpoint_save``: in the rank's own directory, or below ``checkpoint.dir``."""
    prefix = "checkpoints: "
    lines = Path(os.environ["NEXUS_TASK_FILE"]).read_text(encoding="utf-8").split("\n")
    value = next(line.removeprefix(prefix) for line in lines if line.startswith(prefix))
    is_quoted = value.startswith('"')
    return Path(ast.literal_eval(value) if is_quoted else value)


class _LoadedCheckpoint(NamedTuple):
    """A checkpoint that was read from its file."""

    progress: int
    state: StoredState

    @property
    def regions(self) -> Regions:
        """How the file is divided into weights, optional tensors and so on, or the defaults if it is not divided."""
        return self.state.regions or Regions()


class GroupCheckpoint:
    """The checkpoint files of a training, as one rank writes and reads them.

    Any rank may write a checkpoint. The checkpoint with the highest progress counts. The rank talks to its worker
    through empty files in the same folder, which docs/internals/disk-format.md lists.

    Attributes:
        written_progress: The progress of the last checkpoint that this rank has begun to write.
        path: The file of the last result of :meth:`read_newest`.
        has_newer_base: The aggregators have given that result the parameters of a later exchange.
        is_incomplete: That result is a lean copy, and the worker is fetching the whole file.
    """

    path: Path
    has_newer_base = False
    is_incomplete = False

    def __init__(self, group: Group, describe: DescribeModel | None = None):
        self._group = group
        self._describe = describe
        self.written_progress = 0
        self._export = Exporter(group.rank)
        # The worker creates this file when a user waits for a checkpoint.
        self._model_wanted_file = own_folder() / "model-wanted"
        self._is_final = False  # Whether the checkpoint to write is that of the finished training.

        rank_directory = Path(os.environ["NEXUS_TASK_FILE"]).parent
        configured_folder = checkpoint_folder()
        # With checkpoint.dir, all ranks share one folder, and the worker copies nothing to the masters.
        self._is_shared = configured_folder.parent.resolve() != rank_directory.resolve()
        self._folder = (configured_folder if self._is_shared else rank_directory) / OWN_FOLDER

        self._began = time.monotonic()
        self._background = BackgroundThread("checkpoints")
        self._due = self._began + _FIRST_S  # The time of the next checkpoint.
        self._last_writing_s = 0.0
        self._has_write_succeeded = False
        self._written_paths: list[Path] = []  # The last two. Older ones are deleted.
        self._whole_file_due = 0.0  # Until then, a rank that has fetched a lean copy waits for the whole file.
        self._awaited: Path | None = None  # See await_whole.

        # The ranks of an elastic job can begin late, but never before rank 0.
        self._is_new_training = not may_have_trained_before(group) and (group.rank == 0 or not self._is_elastic)
        if self._is_new_training and (self._folder / "final").exists():
            # These are the files of an earlier job with the same ID.
            shutil.rmtree(self._folder, ignore_errors=True)
        # This folder tells the worker to delete the states of this rank when the job has ended.
        with suppress(OSError):
            own_folder().mkdir(exist_ok=True)

    @property
    def _is_elastic(self) -> bool:
        """Whether the rank belongs to an elastic job. Only such a job has a minimum number of ranks."""
        return bool(getattr(self._group, "min_ranks", 0))

    def is_due(self) -> bool:
        """Returns whether it is time to write a checkpoint: the pause is over, or a user waits for the model.

        The answer depends on the clock, so ranks do not agree on it. It ignores the uplink: the worker limits its share
        of the uplink by itself, by skipping files.
        """
        is_wanted = time.monotonic() >= self._due or self._model_wanted_file.exists()
        return is_wanted and self._background.is_idle

    def write(self, progress: int, state: dict[str, Any]) -> bool:
        """Writes a state of plain values and tensors as a checkpoint, and waits until the file is finished.

        Deletes all older checkpoints of this rank except the newest. Logs a warning and returns False if the disk
        refuses the file.
        """
        self.start_write(progress, state)
        self.wait()
        return self._has_write_succeeded

    def start_write(
        self,
        progress: int,
        state: dict[str, Any],
        steady: Sequence[torch.Tensor] = (),
        user: BackgroundThread | None = None,
    ) -> None:
        """Begins to write a checkpoint. A large file is finished in the background, a small file at once.

        Deletes all older checkpoints of this rank except the newest. An error of the disk causes only a warning.

        Args:
            steady: Tensors of the state that the training does not change, so they are copied in the background too.
                All other tensors are copied before this method returns.
            user: The only thread that changes the steady tensors. Its later work waits until they are copied.
        """
        self.wait()
        began = time.monotonic()
        steady_copied = threading.Event()
        self._is_new_training = False
        is_first = not self.written_progress
        path = self._folder / f"{progress}-{self._group.rank}.state"
        is_user_waiting = self._model_wanted_file.exists()
        self.written_progress = progress
        self._written_paths = [*self._written_paths[-1:], path]

        def finish_file(draft: Draft) -> None:
            """Completes the file, and asks the worker to send it to the masters at once if a user waits for it."""
            try:
                draft.copy_steady()
                steady_copied.set()
                draft.finish()
                if is_user_waiting and not self._is_shared:
                    (self._folder / "send").touch()
                self._end_write(path, began, error=None)
            except OSError as error:
                self._end_write(path, began, error)
            finally:
                steady_copied.set()

        try:
            self._model_wanted_file.unlink(missing_ok=True)
            self._delete_own_files_except_newest()
            if is_first:
                self._delay_first_copy(sum(tensor.numel() * tensor.element_size() for tensor in steady))
            draft = self._make_draft(path, state, steady)
        except OSError as error:
            self._end_write(path, began, error)
            return
        if draft.size < SMALL_BYTES:
            finish_file(draft)
            return
        self._background.submit(lambda: finish_file(draft))
        if user:
            user.submit(steady_copied.wait)

    def _end_write(self, path: Path, began: float, error: OSError | None) -> None:
        """Records the outcome of writing a checkpoint, warns of an error, and sets when the next checkpoint is due."""
        if error:
            log.warning(
                "cannot write the checkpoint %s: %s. After a failure of all ranks, the training continues "
                "from an older one, or begins again",
                path,
                error.strerror or error,
            )
        now = time.monotonic()
        self._has_write_succeeded = not error
        # An elastic job has no snapshots. So it pauses no longer than it has trained, and loses at most half of its
        # work.
        age_s = now - self._began if self._is_elastic else math.inf
        writing_s = now - began
        self._due = now + choose_pause(writing_s, self._last_writing_s, age_s)
        self._last_writing_s = writing_s

    def _delay_first_copy(self, model_bytes: int) -> None:
        """Tells the worker to wait with a slow copy of a new training's first checkpoint, which has learned little.

        The modification time of the file ``hold`` says when the worker may copy a checkpoint to the masters.
        """
        if not model_bytes or self._is_shared or may_have_trained_before(self._group):
            return
        delay_s = choose_first_copy_delay(model_bytes, self._group.world_size, self._group.measure_link(0))
        remaining_s = self._began + delay_s - time.monotonic()
        if remaining_s > 0:
            self._folder.mkdir(exist_ok=True)
            hold_file = self._folder / "hold"
            hold_file.touch()
            copy_at = time.time() + remaining_s
            os.utime(hold_file, (copy_at, copy_at))

    def _make_draft(self, path: Path, state: dict[str, Any], steady: Sequence[torch.Tensor]) -> Draft:
        """Begins the file of a checkpoint, with an index of its model at the end if there is a ``describe`` function.

        The file is divided into regions, so that the weights can be uploaded apart from the optimizers' moments. That
        happens only if the worker uploads the file.
        """
        if not self._describe:
            return Draft(path, state, steady)
        index = self._describe(state)
        split = None
        if not self._is_shared:
            constants, other_additions = index.add_export(self._export)
            bases = [(array, list(counts.values())) for array, counts in index.parts.arrays]
            lean_suffices = self._is_final or index.kind == "elastic"
            split = RegionSplit(index.lean, bases, lean_suffices, constants, other_additions)

        def encode_index(offsets: dict[int, int], regions: Regions | None) -> bytes:
            return index.encode(offsets, regions, self._is_final)

        return Draft(path, state, steady, encode_index, split)

    def record_exchange(self, parts: AggregatorParts, progress: int, loss: float | None) -> None:
        """Tells the worker, through a small file, which base the aggregators hold after the last exchange.

        So the worker can put this newer base into the last checkpoint, even if this rank is killed.
        """
        record = _EXCHANGE_RECORD.pack(parts.series, progress, parts.step, math.nan if loss is None else loss)
        with suppress(OSError):
            descriptor = os.open(own_folder() / "exchange", os.O_WRONLY | os.O_CREAT, 0o666)
            try:
                os.write(descriptor, record)
            finally:
                os.close(descriptor)

    def forget_exchange(self) -> None:
        """Deletes the file of :meth:`record_exchange`, because another rank writes the checkpoints from now on."""
        with suppress(OSError):
            (own_folder() / "exchange").unlink()

    def withdraw(self) -> None:
        """Deletes the files that this process has written, so that its worker sends none. The masters keep theirs."""
        self.wait()
        for path in [] if self._is_shared else self._written_paths:
            with suppress(OSError):
                path.unlink()

    def wait(self) -> None:
        """Waits until the background thread has finished the last checkpoint file."""
        self._background.wait()

    def read_written(self) -> dict[str, Any] | None:
        """Returns the state that this process has written last, or None if that file is missing or damaged."""
        self.wait()
        if not self._has_write_succeeded:
            return None
        try:
            return loading.read(self._written_paths[-1])
        except (OSError, Corrupt):
            return None

    def write_final(self, progress: int, state: dict[str, Any], seconds: float = math.inf) -> None:
        """Writes the checkpoint of the finished training, and waits until the masters have a copy.

        Returns when a rank that starts anywhere will find the checkpoint with :meth:`read_newest`, or logs why it may
        not. That takes the time of the copy, and at most :func:`patience_s`, so the other ranks can wait for this rank
        in any call. They must not leave before. A rank that has a file with the same progress on its disk takes that
        file.

        Args:
            seconds: Shortens the wait. With 0, the worker copies the file while the rank goes on.
        """
        began = time.monotonic()
        seconds = min(seconds, patience_s())
        self._is_final = True
        if not self.write(progress, state):
            return
        try:
            if self._is_shared:
                (self._folder / "final").touch()
                self._delete_own_files_except_newest()
                return
            (self._folder / "unsent").unlink(missing_ok=True)
            (self._folder / "send").touch()
            failure = self._wait_until_sent(began, seconds) if seconds else None
        except OSError as error:
            failure = f"{error.strerror or error} in {self._folder}"
        if failure:
            log.warning(
                "the final model is not on the masters: %s. A rank that loses its worker now may not get it", failure
            )

    def _wait_until_sent(self, began: float, seconds: float) -> str | None:
        """Waits until the worker has copied the newest file to the masters. Returns None, or else why it has not.

        The worker renames the file ``send`` to ``sending`` when it sees the request, and removes it when it is done.
        """
        polls = 0
        while True:
            has_worker_seen_request = not (self._folder / "send").exists()
            if has_worker_seen_request and not (self._folder / "sending").exists():
                break
            polls += 1
            if self._group.stopping:
                return "the rank must stop"
            if has_worker_seen_request and polls == _ANSWER_POLLS:
                log.info(
                    "the training has ended, and rank %d copies its final checkpoint to the masters, "
                    "for at most %.0f s. nexus job show has the progress",
                    self._group.rank,
                    seconds,
                )
            if not has_worker_seen_request and polls > _ANSWER_POLLS:
                return "the worker does not answer"
            if time.monotonic() - began > seconds:
                return f"the copy takes more than {seconds:.0f} s, and goes on while this rank runs"
            time.sleep(_POLL_S)
        if (self._folder / "unsent").exists():
            return "they have no room for it; raise files.checkpoints"
        return None

    @activity.exchanging
    def read_newest(self, may_be_lean: bool = False, asks_masters: bool = True) -> tuple[int, dict[str, Any]] | None:
        """Returns the progress and the state of the newest intact checkpoint of any rank, or None if there is none.

        Waits while the worker fetches the file from the masters, so call this only if the state is needed. The tensors
        are a mapping of the file: see :func:`read_state`.

        Args:
            may_be_lean: The caller can begin without the optimizers. If they travel slowly, ``is_incomplete`` is set.
            asks_masters: False: only the files on the disk count.
        """
        self.wait()
        asks_masters = asks_masters and not self._is_shared and not self._is_new_training
        self._is_new_training = False
        self.is_incomplete = False
        found = self._find_newest(asks_masters, _NO_LIMIT, may_be_lean)
        if found and found.regions.is_lean:
            found = self._complete(found, may_be_lean) or self._find_newest(asks_masters, _NO_LIMIT)
        if not found:
            return None
        newest_path = self.path
        if found.regions.is_lean and not found.regions.lean_suffices and not self.is_incomplete:
            # This copy lacks the optimizers. An older, complete one is better: parameters and optimizers should belong
            # together.
            older = self._find_newest(asks_masters, found.progress)
            if older and not older.regions.is_lean:
                found = older
            else:
                self.path = newest_path
                log.warning("the uplink had no room for the optimizers of this checkpoint, so their moments begin anew")
        self.has_newer_base = found.regions.has_newer_base
        return found.progress, found.state

    def _name_completion(self, path: Path) -> Path:
        """Returns the file that exists while the worker replaces a lean copy by the whole checkpoint."""
        progress = int(path.name.partition("-")[0])
        return self._folder / f"completing-{progress}-{progress + 1}"

    def _complete(self, lean: _LoadedCheckpoint, may_be_lean: bool) -> _LoadedCheckpoint | None:
        """Returns the whole file in place of a lean copy, if the worker brings it in time; None if that is damaged."""
        request = self._name_completion(self.path)
        self._wait_for_worker([request], until=self._whole_file_due if may_be_lean else math.inf)
        self.is_incomplete = request.exists()
        if self.is_incomplete or self.path.stat().st_size < lean.regions.index:
            return lean
        return self._read_newest_on_disk({}, lean.progress, lean.progress + 1)

    def await_whole(self) -> None:
        """Keeps the file of the last result of :meth:`read_newest` for :meth:`poll_whole`, if it is incomplete."""
        self._awaited = self.path if self.is_incomplete else None

    @property
    def awaits_whole(self) -> bool:
        return self._awaited is not None

    def poll_whole(self) -> dict[str, Any] | None:
        """Returns None while the worker fetches the awaited file, and then its state. That may be lean or empty."""
        path = self._awaited
        if path and self._name_completion(path).exists():
            return None
        self._awaited = None
        with suppress(OSError, Corrupt):
            return read_state(path) if path else {}
        return {}

    def _find_newest(self, asks_masters: bool, limit: int, may_be_lean: bool = False) -> _LoadedCheckpoint | None:
        """Returns the newest intact checkpoint with a progress below ``limit``.

        With ``asks_masters``, it also fetches a newer file than the disk has. If that file is damaged, it asks for the
        next older file.
        """
        damaged: dict[Path, int] = {}
        found = self._read_newest_on_disk(damaged, 0, limit)
        below = limit
        while asks_masters:
            lowest = found.progress + 1 if found else 0
            if lowest >= below:
                break
            self._fetch(lowest, below, may_be_lean)
            damaged.clear()
            found = self._read_newest_on_disk(damaged, lowest, limit) or found
            if not damaged or max(damaged.values()) >= below:
                break
            below = max(damaged.values())
        return found

    def _list_files(self) -> list[tuple[int, Path]]:
        """Returns the progress and the path of each checkpoint file in the folder, the newest first."""
        files = []
        for path in self._folder.glob("*.state"):
            if match := _FILE_NAME.fullmatch(path.name):
                files.append((int(match[1]), path))
        return sorted(files, reverse=True)

    def _list_own_files(self) -> list[Path]:
        """Returns the checkpoint files that this rank may delete, the newest first.

        In a shared folder these are the files that it has written. On its own disk it also owns the fetched files.
        """
        paths = [path for _, path in self._list_files()]
        if self._is_shared:
            return [path for path in paths if path.name.endswith(f"-{self._group.rank}.state")]
        return paths

    def _delete_own_files_except_newest(self) -> None:
        """Deletes the older checkpoints of this rank, and its unfinished files."""
        kept = [*self._list_own_files()[:1], self._awaited]
        for path in [*self._list_own_files(), *self._folder.glob(f"*-{self._group.rank}.state.partial")]:
            if path not in kept:
                path.unlink(missing_ok=True)

    def _read_newest_on_disk(self, damaged: dict[Path, int], lowest: int, limit: int) -> _LoadedCheckpoint | None:
        """Reads the newest intact file with a progress in ``range(lowest, limit)``, and sets ``self.path`` to it.

        Deletes the damaged files that it meets, and records their progress in ``damaged``.
        """
        for progress, path in self._list_files():
            if progress < lowest:
                break
            if progress >= limit:
                continue
            try:
                state = read_state(path)
                self.path = path
                return _LoadedCheckpoint(progress, state)
            except FileNotFoundError:  # On a shared disk, its rank has just replaced it with a newer file.
                return self._read_newest_on_disk(damaged, lowest, limit)
            except Corrupt as error:
                log.warning("a checkpoint is skipped: %s", error)
                damaged[path] = progress
                with suppress(OSError):
                    path.unlink()
        return None

    def _fetch(self, lowest: int, below: int, may_be_lean: bool) -> None:
        """Asks the worker for the masters' newest checkpoint with a progress in ``range(lowest, below)``, and waits.

        The request is an empty file. The worker renames it when it sees it, and deletes it when it is done, also if the
        masters have no such checkpoint.
        """
        request = f"{lowest}-{below}-lean" if may_be_lean else f"{lowest}-{below}"
        wanted = self._folder / f"wanted-{request}"
        self._folder.mkdir(exist_ok=True)
        for stale in [*self._folder.glob("wanted-*"), *self._folder.glob("fetching-*")]:
            stale.unlink(missing_ok=True)
        wanted.touch()
        began = time.monotonic()
        self._wait_for_worker([wanted, self._folder / f"fetching-{request}"])
        now = time.monotonic()
        self._whole_file_due = self._whole_file_due or now + (_WHOLE_FILE_S if now - began < _QUICK_FETCH_S else 0)

    def _wait_for_worker(self, requests: list[Path], until: float = math.inf) -> None:
        """Waits until none of these files exists, or until a monotonic time."""
        began = time.monotonic()
        logged_at = began
        while any(request.exists() for request in requests) and (now := time.monotonic()) < until:
            if self._group.stopping:
                raise Cancelled("the rank must stop, and does not have its checkpoint yet")
            if now - logged_at > _NOTICE_S:
                logged_at = now
                log.info(
                    "rank %d has waited %d s for the newest checkpoint from the masters; the log of its worker "
                    "has the details",
                    self._group.rank,
                    now - began,
                )
            time.sleep(_POLL_S)
