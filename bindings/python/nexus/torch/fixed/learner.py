"""The learner of a fixed job: local steps on each rank, and regular exchanges of what the ranks have learned."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from enum import Enum, auto
from functools import partial
from typing import Protocol

from nexus.group import Group
from nexus.torch.core.data.duplicates import DuplicateCycleCheck
from nexus.torch.core.exchange import advice, copies, count_elements
from nexus.torch.core.exchange.lag import Lag
from nexus.torch.core.model import (
    UNDONE_MESSAGE,
    ModelTensors,
    TensorsByName,
    UndoDetector,
    WeightWatch,
    sketch_weights,
)
from nexus.torch.core.model.frozen import FrozenChanges
from nexus.torch.core.model.last_step import LastStepWeights
from nexus.torch.core.rank import Refusal, is_job_ending, log, replica, task_path
from nexus.torch.core.rank.last_model import LastModel
from nexus.torch.core.start import Options
from nexus.torch.core.state import (
    JointState,
    Snapshot,
    State,
    TrainState,
    is_power_of_two,
    last_step,
    loading,
    select_process_state,
)
from nexus.torch.fixed.alone import SingleRankExchange
from nexus.torch.fixed.checkpoints import adopt_first_release
from nexus.torch.fixed.checks import ConsistencyChecks, compare_models
from nexus.torch.fixed.exchange import ATTRIBUTES, Cycle, Digest, Exchange, InnerOptimizer, Rank0Ended
from nexus.torch.fixed.frozen import FrozenParameters
from nexus.torch.fixed.journal import Journal
from nexus.torch.fixed.streaming import StreamingExchange
from nexus.torch.legacy import RELEASE_0_4

#: When the job is stopped, the ranks train on for at most this long, to reach the next exchange.
_LAST_EXCHANGE_S = 3.0
#: The methods of the exchange that run only on the leader of a rank, and return None on its followers.
_LEADER_ONLY_METHODS = ("resume", "find_common", "list_base", "save_last")


class _Phase(Enum):
    """What a learner is doing with its model."""

    #: The model trains, and no exchange runs.
    LOCAL = auto()
    #: An exchange runs in the background.
    EXCHANGING = auto()
    #: The script sees the result of the last exchange, and the updates of the later batches are set aside.
    LAGGING = auto()
    #: The state is being written, so a signal must not start another save. The previous phase follows.
    SAVING = auto()
    #: The training has ended, or an exchange has failed.
    OVER = auto()


class FixedLearnerOwner(Protocol):
    """The interface through which a learner asks its driver about the training loop."""

    @property
    def steps(self) -> int:
        """The optimizer steps of this rank so far."""

    @property
    def total(self) -> float:
        """The batches of the whole training, or 0 if unknown."""

    @property
    def until_epoch_end(self) -> int:
        """The batches until the next end of an epoch, or 0 if unknown."""

    @property
    def divides_data(self) -> bool:
        """Whether the ranks are known to get different batches."""

    @property
    def is_catching_up(self) -> bool:
        """Whether a restarted rank is still on its way back to the place in the loop at which its state was saved."""

    @property
    def can_rewind(self) -> bool:
        """Whether the state suits a job that resumes this job, although the script may be in an evaluation."""

    def estimate_total(self) -> float | None:
        """Returns ``total`` as the script's schedulers tell it, or None if they count the batches of this rank."""

    def fill_digest(self, digest: Digest) -> None:
        """Adds what the ranks compare of their loops."""

    def read_state(self, for_others: bool = False) -> State:
        """Returns a stored snapshot of this process. See ``ReadState``."""


def _make_exchange(group: Group, tensors: ModelTensors, options: Options) -> Exchange:
    journal = Journal(task_path(group, "state"), group.rank)
    overrides = options.make_overrides(group)
    adopt_first_release(journal, group, overrides)
    if group.world_size == 1:
        return SingleRankExchange(group, journal, tensors, overrides)
    return StreamingExchange(group, journal, tensors, overrides)


class FixedLearner:
    """The part of a rank that watches the model, and decides when the model is exchanged and saved.

    It counts batches, because their number is equal on all ranks. The number of steps is not: a GradScaler skips some.

    Attributes:
        batches: The batches before the last exchange.
        batches_since_exchange: The batches since the last exchange began.
        is_unsaved: The last exchange has ended, and needs a call of ``save``.
    """

    def __init__(self, group: Group, options: Options, train_state: TrainState, owner: FixedLearnerOwner):
        self._group = group
        self._train_state = train_state
        self._owner = owner
        averages_buffers = options.buffers == "mean"
        self._tensors = ModelTensors.find(
            train_state.models, group.world_size, averages_buffers, train_state.optimizers
        )
        copies.register_follower_handlers(self._tensors)
        self._joint_state = JointState("state", owner.read_state)
        self.exchange: Exchange = replica.mirror(
            "exchange", lambda: _make_exchange(group, self._tensors, options), ATTRIBUTES, _LEADER_ONLY_METHODS
        )
        self._frozen = FrozenParameters(group, self._tensors)
        self._checks = ConsistencyChecks(group, train_state)
        self._weight_watch = WeightWatch(train_state.models, self._tensors.trained)
        self._lag = Lag(group.rank, self.exchange.list_base)
        self._duplicate_check = DuplicateCycleCheck(group.rank, train_state, self._weight_watch)
        self._undo_detector = UndoDetector(self._tensors.trained)
        self._is_only_process = group.world_size == 1 and replica.size == 1
        # Knows whether the model still has the weights of its last optimizer step.
        self._last_step = LastStepWeights(self._tensors.learned) if self._is_only_process else None
        self._release = RELEASE_0_4  # See Snapshot.release.
        self._phase = _Phase.LOCAL
        self.batches = 0
        self.batches_since_exchange = 0
        # The batches of the whole training as a scheduler tells them, or 0 if unknown.
        self._scheduler_total = 0.0
        # The optimizer has stepped since the last exchange began.
        self._has_learned = False
        # The last exchange has left local updates in the model.
        self._has_unsent = False
        # The batches of this rank when ``merge`` last ran.
        self._batches_at_last_merge = 0
        self.is_unsaved = False
        self._has_saved_for_stop = False
        # The stop signal has come, and an exchange has ended since then.
        self._is_ready_to_stop = False

    def join(self) -> Snapshot | None:
        """Gives the model the base. Returns the saved state of this rank if it was restarted."""
        compare = partial(compare_models, self._group, self._train_state.models, self._frozen)
        stored = select_process_state(self.exchange.join(compare))
        saved = Snapshot.from_dict(stored) if stored else None
        self._tensors.set_level(self.exchange.level)
        # With unfrozen parameters, ``load_model`` writes the model later: a repeated epoch may need the frozen values.
        if self.exchange.level == 0:
            self.exchange.write_model()
        self._tensors.keep_extra_local(saved.own if saved else ())
        self._train_state.untrained.watch(self._tensors)
        self._frozen.keep_across_restarts(self._train_state.untrained, saved)
        self._weight_watch.begin(common=True)
        self._last_model = LastModel(self._save_last_model, _LAST_EXCHANGE_S, is_alone=self._is_only_process)
        if saved:
            self._release = saved.release
        return saved

    @property
    def is_over(self) -> bool:
        return self._phase is _Phase.OVER

    def _count_batches_in_model(self) -> int | None:
        """Returns how many batches the model's current weights include, in a job with only one process.

        Returns None in any other job, and if the weights may not be those of the last step.
        """
        step = self._last_step
        if not step or not step.is_in_model or self._owner.is_catching_up:
            return None
        finished_batches = self.batches + self.batches_since_exchange
        return finished_batches + 1 if step.is_in_batch else finished_batches

    def _save_last_model(self) -> bool:
        """Writes the newest model into a checkpoint on rank 0, when a stop signal or an error ends the rank.

        This may be called between any two instructions of the script.

        Returns:
            Whether the process may end now. It may not while it is saving, or while its leader still needs it.
        """
        if self._phase is _Phase.SAVING:
            return False
        if self._group.rank == 0:
            batches = self._count_batches_in_model()
            if batches and is_job_ending() and self._owner.can_rewind and not self.is_over:
                self.exchange.save_now(self._read_state)
            self.exchange.save_last(batches)
        is_needed_by_leader = replica.process > 0 and is_job_ending() and not self._is_ready_to_stop
        return not is_needed_by_leader

    def refresh(self) -> None:
        """Finds the model's tensors again, because the script may have replaced some, or a trainer wrapped modules."""
        self._weight_watch.loads.watch(self._train_state.models)
        self._tensors.refresh(self._train_state.models, self._train_state.optimizers)
        if self._last_step:
            self._last_step.follow(self._tensors.learned)
            self._last_step.watch(self._train_state.optimizers)

    # ---- steps and exchanges ----

    def before_step(self) -> None:
        """Prepares an optimizer step: notices what the script has done to the model, and restores set-aside updates."""
        if not self._has_learned:
            self.refresh()
        self._frozen.record_unfrozen(self._train_state.optimizers)
        self._train_state.untrained.begin()
        self.end_lag()
        self._weight_watch.before_step()
        self._undo_detector.before_step()

    def after_step(self) -> None:
        """Records an optimizer step. Raises ``Refusal`` if the optimizer's steps undo the exchanges."""
        self._has_learned = True
        self._weight_watch.after_step()
        if self._undo_detector.after_step():
            raise Refusal(UNDONE_MESSAGE)

    def count_batch(self) -> None:
        """Counts a finished batch, begins an exchange if one is due, and advances the exchange that runs."""
        self.end_lag()
        self.batches_since_exchange += 1
        if self._last_step:
            self._last_step.record()
        if is_power_of_two(self.batches + self.batches_since_exchange):
            # Reading records the highest learning rate so far, and the peak may lie between two exchanges.
            self._train_state.read_rate_share()
        # The only process of a job needs no other rank, so it ends its cycle at once after the stop signal.
        must_stop = self._last_model.is_waiting and self._is_only_process
        is_due = self.batches_since_exchange >= self.exchange.every or must_stop
        if is_due and self._phase is _Phase.LOCAL and not self._skips_exchange:
            self._begin_exchange(is_closing=False)
        self._advance_exchange(wait=False)

    def end_lag(self) -> None:
        """Gives the model back the local updates that were set aside while the script saw the base.

        If the script has loaded weights meanwhile, these weights replace the updates.
        """
        if self._phase is _Phase.LAGGING:
            self._phase = _Phase.LOCAL
            with self._weight_watch.ignoring_change():
                self._lag.end(restore=not self._weight_watch.loads)

    def _give_up_updates(self, error: OSError) -> None:
        """Lets a lag begin with a full disk. This rank cannot fall back to an exchange, because the others lag."""
        log.warning(
            "rank %d gives up its last %d batches, because it cannot keep them on its disk: %s",
            self._group.rank,
            self.batches_since_exchange,
            error.strerror or error,
        )
        self.exchange.write_model()

    def _drop_batches(self) -> None:
        """Counts the batches since the last exchange as done, although no exchange will get their updates."""
        self.exchange.skip(self.batches_since_exchange)
        self.batches += self.batches_since_exchange
        self.batches_since_exchange = 0
        self._has_learned = False

    def merge(self, may_lag: bool) -> None:
        """Gives all ranks the same model: with an exchange, or with ``may_lag`` perhaps by going back to the base."""
        self._advance_exchange(wait=True)
        if self.is_over or (self._phase is _Phase.LAGGING and may_lag):
            return
        self.end_lag()
        # Each ``iter(loader)`` merges, and a script may call it in only one process of a rank.
        # So a merge without a new batch must not involve the other processes.
        is_repeated = not self.batches_since_exchange and self.batches == self._batches_at_last_merge
        self._batches_at_last_merge = self.batches + self.batches_since_exchange
        accepts_lag = may_lag and not self._needs_exchange
        if not is_repeated and self.exchange.record_evaluation(self.batches_since_exchange, accepts_lag):
            self._lag.begin(tells_user=self._group.rank == 0, give_up=self._give_up_updates)
            self._phase = _Phase.LAGGING
            self._weight_watch.begin(common=True)
            return
        if self.batches_since_exchange and self._skips_exchange:
            self._drop_batches()
            self._has_unsent = True
            if self._group.rank == 0 and replica.process == 0:
                advice.log_skipped_exchange()
        if self.batches_since_exchange:
            self._begin_exchange(is_closing=True)
            self._advance_exchange(wait=True)
        elif self._has_unsent and not self._weight_watch.loads:
            self.exchange.write_model()
            self._weight_watch.begin(common=True)
            self._has_unsent = False

    @property
    def _needs_exchange(self) -> bool:
        """Whether an exchange must not be left out, because the script has set weights or has unfrozen parameters."""
        return self._weight_watch.is_set or self._frozen.level > self.exchange.level

    @property
    def _skips_exchange(self) -> bool:
        """Whether the ranks leave out an exchange that would begin now, because the end of the training is near."""
        return self.batches_since_exchange in self.exchange.skipped and not self._needs_exchange

    @contextmanager
    def _stop_exchanging_on_error(self) -> Iterator[None]:
        """Ends all exchanges if the ``with`` block fails, because the ranks may then be at different exchanges."""
        try:
            yield
        except Rank0Ended as end:
            self._phase = _Phase.OVER
            log.info("%s, so rank %d ends too", end, self._group.rank)
            raise SystemExit(0) from None
        except BaseException:
            self._phase = _Phase.OVER
            raise

    def _estimate_total_batches(self) -> float:
        """Returns the batches of the whole training, from the schedulers that tell their length and have begun.

        Returns 0 if there is no such scheduler.
        """
        if (total := self._owner.estimate_total()) is not None:
            return total
        totals = []
        for scheduler in self._train_state.schedulers:
            scheduler_length = last_step(scheduler)
            if not scheduler_length or not 0 < getattr(scheduler, "last_epoch", 0) < scheduler_length:
                continue
            batches_per_step = self.batches / scheduler.last_epoch
            # Rounded, this number is the same whether the scheduler has made its step for this batch or not.
            totals.append(float(scheduler_length * (round(batches_per_step) or batches_per_step)))
        return max(totals, default=0.0)

    def _describe_cycle(self, is_closing: bool) -> Cycle:
        """Collects what the exchange must know about the batches since the last exchange."""
        digest = self._checks.make_digest(finished=False, weights_checksum=self._weight_watch.set_weights_checksum)
        self._owner.fill_digest(digest)
        cycle = Cycle(digest, self.batches_since_exchange, self._weight_watch.is_set, is_closing)
        has_other_ranks = self._group.world_size > 1
        # This part takes time, so it happens ever more rarely.
        if is_power_of_two(self.exchange.version + 1):
            # A loop without epochs may make schedulers at any time, so they must be searched again.
            self._train_state.invalidate_search()
            if self._has_learned:
                cycle.learned_checksum = self._duplicate_check.checksum_cycle(self._owner.divides_data)
            needs_estimate = has_other_ranks and not self._owner.total
            self._scheduler_total = self._estimate_total_batches() if needs_estimate else 0.0
        if has_other_ranks:
            self.refresh()
        self._frozen.record_unfrozen(self._train_state.optimizers)
        cycle.total = self._owner.total or self._scheduler_total
        cycle.level = self._frozen.level
        cycle.until_epoch_end = self._owner.until_epoch_end
        cycle.rate_share = self._train_state.read_rate_share()
        batches_per_step = round(self.batches / (self._owner.steps or self.batches))
        cycle.inner = InnerOptimizer(batches_per_step, self._train_state.momentum)
        cycle.is_closing = is_closing or cycle.level > self.exchange.level
        return cycle

    def _begin_exchange(self, is_closing: bool) -> None:
        """Begins an exchange of the batches since the last exchange. Parameters that were unfrozen join here."""
        assert not self._lag.is_active
        self.save(can_continue=False)
        with self._stop_exchanging_on_error():
            self.batches += self.batches_since_exchange
            cycle = self._describe_cycle(is_closing)
            previous_level = self.exchange.level
            self.exchange.begin(cycle, partial(self._checks.check_exchange, cycle.digest))
        if cycle.level > previous_level:
            self._tensors.set_level(cycle.level)
            self._weight_watch.begin(common=False)
            if self._group.rank == 0:
                log.info(
                    "parameters were unfrozen: from step %d the ranks exchange %d more tensors",
                    self._owner.steps,
                    len(self._tensors.joined),
                )
        self._weight_watch.loads.clear()
        self.batches_since_exchange = 0
        self._has_learned = False
        self._phase = _Phase.EXCHANGING

    def _advance_exchange(self, wait: bool) -> None:
        """Does the work of the running exchange that is due, or with ``wait`` all of it. Records when it has ended."""
        if self._phase is not _Phase.EXCHANGING:
            return
        exchange = self.exchange
        # The results must not overwrite weights that the script has loaded since the exchange began.
        apply_results = not self._weight_watch.loads
        with self._stop_exchanging_on_error():
            has_ended = exchange.advance(self.batches_since_exchange, wait, apply_results)
        if not has_ended:
            if self.batches_since_exchange == 0:
                self._weight_watch.begin(common=False)
            return
        self._phase = _Phase.LOCAL
        self._has_unsent = not exchange.is_common
        self.is_unsaved = exchange.wants_state
        self._is_ready_to_stop = self._last_model.is_waiting
        if apply_results:
            self._weight_watch.begin(exchange.is_common)
        if exchange.learned_the_same:
            self._duplicate_check.warn()

    def take_digest_of_rank_0(self) -> Digest | None:
        """Returns what rank 0 has said in the exchange that has just ended. All processes must call this."""
        return replica.lead("the digest", lambda: self._checks.digest_of_rank_0)

    # ---- the state of this rank ----

    def find_local_tensors(self) -> TensorsByName:
        """Returns the model's tensors that a snapshot must include, because the base lacks their values."""
        if self.batches_since_exchange or self._has_unsent:
            return {**self._tensors.local, **self._tensors.exchanged}
        return dict(self._tensors.local)

    def fill_snapshot(self, snapshot: Snapshot) -> None:
        """Adds the learner's part to a snapshot: the local tensors, the counts, and the state of the sync interval."""
        snapshot.own = {name: tensor.detach() for name, tensor in self.find_local_tensors().items()}
        snapshot.has_unsent = self._has_unsent
        snapshot.batches = self.batches
        snapshot.since = self.batches_since_exchange
        snapshot.total = self._scheduler_total
        snapshot.interval = self.exchange.interval_state
        snapshot.same_rates = self._checks.same_rates
        snapshot.release = self._release
        snapshot.sums = self._frozen.checksums
        snapshot.given = self._frozen.given

    def _read_state(self, for_others: bool = False) -> State:
        return self._joint_state.read(for_others=for_others)

    @contextmanager
    def _saving(self) -> Iterator[None]:
        previous = self._phase
        assert previous is not _Phase.EXCHANGING
        self._phase = _Phase.SAVING
        try:
            yield
        finally:
            self._phase = previous

    def save(self, can_continue: bool, is_first: bool = False) -> None:
        """Saves the state if the last exchange asks for that, and serves a stop signal that is waiting.

        Args:
            can_continue: A restarted loop could continue from this moment.
            is_first: No step has been made yet. That state is saved without an exchange.
        """
        if (self.is_unsaved or is_first) and self._phase is not _Phase.LAGGING:
            self.is_unsaved = False
            with self._saving():
                self.exchange.save(self._read_state, can_continue)
        if not can_continue:
            return
        if self._is_ready_to_stop:
            self._last_model.save_and_exit_if_signalled()
            return
        may_save = self._group.rank == 0 and not self._has_saved_for_stop and self._phase is not _Phase.EXCHANGING
        if may_save and replica.has_to_stop():
            # A script that handles the signal itself may end before the next exchange.
            self._has_saved_for_stop = True
            with self._saving():
                self.exchange.save_now(self._read_state)

    def load_model(self, saved: Snapshot) -> None:
        """Restores the model from a snapshot: first the base, and then this rank's own values."""
        self.refresh()
        self.batches_since_exchange = saved.since
        self._has_unsent = saved.has_unsent
        self._has_learned = saved.since > 0
        self.exchange.write_model()
        for name, tensor in self.find_local_tensors().items():
            loading.copy(tensor, saved.own.get(name, tensor))
        self._train_state.untrained.write(saved.untrained)
        self._weight_watch.begin(common=not self.batches_since_exchange and not self._has_unsent)

    def load_counts(self, saved: Snapshot) -> None:
        """Restores the count of batches, the sync interval and the check of the learning rates from a snapshot."""
        self.batches = saved.steps if saved.batches is None else saved.batches
        self._scheduler_total = saved.total
        self.exchange.interval_state = saved.interval
        self.exchange.resume()
        self._checks.restore(saved.same_rates)

    # ---- the end ----

    @property
    def has_loaded(self) -> bool:
        """Whether the script has loaded weights since the last exchange."""
        return bool(self._weight_watch.loads)

    def count_parameters(self) -> int:
        """Returns the number of elements in the tensors that the training changes."""
        return count_elements(self._tensors.learned)

    def stop(self) -> bool:
        """Completes the running exchange, and begins no other. Returns whether the model has unmerged batches.

        Updates that are set aside are dropped, so the model stays the common model that the script has seen.
        """
        if self._phase is _Phase.LAGGING:
            self._phase = _Phase.LOCAL
            self._has_unsent = False
            self._lag.end_training()
            self._drop_batches()
        has_unmerged = self.batches_since_exchange > 0 or self._phase is _Phase.EXCHANGING
        self._advance_exchange(wait=True)
        self._phase = _Phase.OVER
        return has_unmerged

    def _make_final_digest(self) -> tuple[Digest, FrozenChanges]:
        """Returns the checksums that the ranks compare at the end, and the frozen parameters that have changed."""
        weights_checksum = self._weight_watch.checksum_present_weights() if self.has_loaded else 0
        digest = self._checks.make_digest(finished=True, weights_checksum=weights_checksum)
        changed_frozen = self._train_state.untrained.list_changed() if self._group.world_size > 1 else []
        digest.sketch = sketch_weights(self._tensors.trained.values())
        changes = FrozenChanges(self._tensors, changed_frozen)
        digest.frozen = changes.checksum
        return digest, changes

    def wait_for_other_ranks(self, is_in_batch: bool, may_differ: bool, ends_all: bool) -> None:
        """Waits until the scripts of all ranks have ended, and compares their models.

        Args:
            is_in_batch: The optimizer has stepped in a batch that the loop has not ended.
            may_differ: A trainer may have given each rank its own weights since the last exchange.
            ends_all: Ranks that still train must end with this one.
        """
        assert not self._lag.is_active
        final_digests: list[Digest] = []

        def check(digests: dict[int, Digest]) -> None:
            """Raises an error if another rank still trains. Otherwise keeps the ranks' checksums for the comparison."""
            if not ends_all:
                self._checks.require_all_finished(digests, self._owner.steps)
            final_digests[:] = [digest for digest in digests.values() if digest.finished]

        if self._last_step:
            self.refresh()  # Converting the model to another type replaces its buffers.
        is_merged = not (self.batches_since_exchange or is_in_batch or self._has_unsent)
        changed = self.exchange.find_changes() if is_merged and not self.has_loaded else []
        digest, changed_frozen = self._make_final_digest()
        keeps_weights = is_merged or self.has_loaded
        is_same = self.exchange.meet(digest, bool(changed), check, self._read_state, keeps_weights)
        # Only the leader of this rank has received the digests, so it shares them with its followers.
        shared_digests = replica.lead("the signs", lambda: final_digests)
        self._checks.check_end(shared_digests, is_same, changed, changed_frozen, may_differ)
