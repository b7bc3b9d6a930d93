"""Watches a training loop that a script has written itself, in a fixed job."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import Any, cast

from nexus.torch.auto import frames
from nexus.torch.auto.clock import Clock
from nexus.torch.auto.discovered_state import DiscoveredState
from nexus.torch.auto.engines import RestoredEngines
from nexus.torch.auto.epochs import ScriptEpochs
from nexus.torch.auto.last_epoch import LastEpoch
from nexus.torch.auto.script import ScriptState
from nexus.torch.core import start
from nexus.torch.core.data import DIFFERENT_DATA_MESSAGE, Position, Rota, Share, Stream, can_divide, loaders
from nexus.torch.core.model import TensorsByName, read_gradients
from nexus.torch.core.rank import RESUMED, Refusal, log
from nexus.torch.core.state import SavedScript, Snapshot
from nexus.torch.explicit import DiLoCo
from nexus.torch.fixed.driver import Digest, FixedDriver, FixedLoop


def _count_saved_batches(saved: Snapshot) -> int:
    """Returns how many batches the script had got at a saved state."""
    if saved.clock:
        return saved.clock.batches + (Position(*saved.position).pending_batches if saved.position else 0)
    return (saved.batches or 0) + saved.since


def restore_rota(saved: Snapshot, own: Rota, position: int) -> Rota:
    """Returns the turns with which this rank continues a saved state, which may be that of another rank or job."""
    if not (saved.clock and saved.clock.rota):
        return replace(own, next_own=position, counted=position)
    rota = Rota.from_dict(saved.clock.rota)
    if (rota.turns, rota.turn) != (own.turns, own.turn):
        saved.gradients = {}  # They belong to the step of another rank.
    rota.take_over(own.turns, own.turn)
    if position != saved.clock.position or own.turns == 1:  # The batches have another size, or none are skipped.
        rota.restart(position)
    return rota


class TakingTurns(FixedLoop):
    """The base of the loops whose script makes the steps of all ranks. It is the listener of their clock."""

    is_inferred = True
    clock: Clock
    _rota: Rota

    def __init__(self, run: DiLoCo, driver: FixedDriver):
        super().__init__(driver)
        self._run = run
        self._train_state = cast(DiscoveredState, driver.train_state)
        self._has_stepped_since_merge = False

    @property
    def is_skipping(self) -> bool:
        return self.has_one_clock and self.clock.is_skipping

    def count_steps(self) -> int:
        return self.clock.steps if self.has_one_clock else self._driver.steps

    def read_steps(self) -> int:
        return self.count_steps()

    def end_loop(self) -> None:
        self._run.merge()

    def _count_own_batch(self) -> None:
        """Tells the driver of a batch that this rank has computed, unless a merge has counted it ahead."""
        if self._rota.computed > self._rota.counted:
            self._rota.counted += 1
            self._driver.end_batch()

    def _complete_round(self, position: int) -> int:
        has_stepped, self._has_stepped_since_merge = self._has_stepped_since_merge, False
        return self._rota.complete_for_merge(position, has_stepped)

    def estimate_total(self) -> float | None:
        return self.clock.estimate_total() / self._rota.turns if self.has_one_clock else None

    def fill_digest(self, digest: Digest) -> None:
        if self.has_one_clock and self._rota.turns > 1:
            rates = self.clock.rates
            digest.rates = 0  # The ranks begin an exchange at different steps of the script.
            digest.rate, digest.position, digest.block = rates.rate, int(rates.position) % 2**32, self._rota.block % 256

    def follow_rank_0(self, digest: Digest) -> None:
        if self.has_one_clock:
            self.clock.rates.follow(digest.position, digest.rate)


class FixedLoaderLoop(TakingTurns):
    """A script's own loop over a loader, in a fixed job. The count of its batches decides when the ranks exchange.

    It is the :class:`EpochListener` of the loader's epochs, and passes their events on to the driver.
    """

    is_framework = False

    def __init__(self, loader: Any, run: DiLoCo, driver: FixedDriver):
        super().__init__(run, driver)
        self._loader = loader
        self._has_saved_first_state = False
        self._is_behind_loop = False  # The script makes a step after the last batch of its epoch.
        self.restore_model = driver.load_model
        self.leave_epoch = partial(driver.leave_epoch, self.merge)

    def _choose_turn(self, share: Share | None, stream: Stream | None, length: int) -> Rota | None:
        """Returns this rank's turn among the script's batches, or None if the script gets only those of this rank.

        That is so if it divides its data itself, if Nexus cannot see its steps, and in a stored training that does so.
        """
        run, driver = self._run, self._driver
        is_dealt = stream is not None and stream.decide_dealing()
        is_different = share.is_divided_by_script if share else stream is not None and driver.has_different_streams
        if is_different and not frames.reads_rank():
            raise Refusal(DIFFERENT_DATA_MESSAGE)
        if not self._train_state.optimizers or (driver.saved and not driver.saved.clock):
            return None
        if share and not is_different:
            return share.keep_length(length)
        if stream and is_dealt and not frames.counts_ranks():
            driver.give_whole_stream(stream)
            return Rota(run.world, run.rank)
        return Rota() if run.world == 1 else None

    def start(self) -> None:
        """Divides the loader among the ranks, and hooks into its iteration and into the steps of the optimizers."""
        run, train_state, saved = self._run, self._train_state, self._driver.saved
        loader = self._loader
        self._loader = None  # A reference would keep the loader's workers alive.

        length = len(loader) if can_divide(loader) else 0
        undivided = loaders.copy_loader(loader)
        stream = run.deal(loader)
        share = None if stream else run.divide(loader)
        rota = self._choose_turn(share, stream, length)
        self.has_one_clock = rota is not None
        self._batches_per_epoch = len(loader) if share else 0
        if saved and saved.clock and saved.clock.length and share:
            self._driver.resize_script(self._batches_per_epoch / saved.clock.length, saved)

        self._script = ScriptState(self._driver.group, train_state)
        self.files = self._script.files
        self._script.set_target(saved.script if saved and saved.script else SavedScript())
        self.clock = Clock(train_state, self)
        target = Position(*saved.position) if saved else None
        self._epochs = epochs = ScriptEpochs(loader, share, self, target, self._script, stream, self.clock)
        epochs.on_self_resume = self._driver.drop_saved
        epochs.before_new_block = self._count_to_position
        if rota and rota.turns > 1:
            epochs.take_turns(rota, run.rank, undivided)
        else:
            start.seed_rank(run.rank)
        if saved and target:
            epochs.rota = restore_rota(saved, epochs.rota, target.batches_given)
        self._rota = epochs.rota
        # Processes among which the script has divided its batches train several at each position.
        self._batches_per_position = run.world * run.processes // self._rota.turns
        self._last_epoch = LastEpoch(train_state, self._script.variables)
        self._script.on_epoch_end = lambda: self._last_epoch.capture(self._epochs.position)

        self._engine_names: list[str] = []
        if saved:
            self._prepare_catching_up(saved)
        else:
            self.files.release()

    def read_progress(self) -> int:
        return self.clock.batches * self._batches_per_position if self.has_one_clock else self._driver.progress

    def _prepare_catching_up(self, saved: Snapshot) -> None:
        """Prepares a restarted or resumed script to run again up to its saved position, and tells the user so."""
        lacks_variables = saved.script and not saved.script.variables.numbers
        if RESUMED and lacks_variables and not self._run.rank:
            log.warning(
                "the checkpoint has no variables of the script, as after sys.exit within an epoch. A "
                "variable that counts steps will be too low: use run.steps instead"
            )
        if saved.clock or not self._driver.former_process_count:
            # An engine, such as Ignite's, continues at its own saved position, and repeats no epoch.
            engines = RestoredEngines(self._driver.train_state.named, saved.named, _count_saved_batches(saved))
            self._engine_names = engines.names
            if engines.names:
                self._epochs.skip_to_target(engines.require_position)
        steps = saved.clock.steps if saved.clock else saved.steps
        self._epochs.totals = steps, _count_saved_batches(saved)
        # Files need protection even before the first epoch: a script may save its first model as the best model.
        self.files.protect()
        log.info(
            "rank %d %s. It runs the script again, but skips most batches before step %d: ignore the losses that it "
            "prints again",
            self._run.rank,
            "continues the training" if RESUMED else "was restarted",
            steps,
        )

    @property
    def is_catching_up(self) -> bool:
        """Whether the restarted script is still catching up to its saved position."""
        return self._run.replaying

    @property
    def until_epoch_end(self) -> int:
        """The number of batches until the next end of an epoch, or 0 if that is not known."""
        return self._epochs.batches_until_end

    @property
    def can_rewind(self) -> bool:
        """Whether an epoch has ended and no training has followed, so that a save gets the state from that end."""
        return self._last_epoch.is_captured

    def skip_epochs(self, count: int) -> int:
        target = self._epochs.target
        return self._script.skip_epochs(count, target.epoch) if target and self.is_catching_up else 0

    def count_epochs(self) -> int:
        return self._script.count_epochs(self._epochs.position)

    def refuse_early_end(self) -> None:
        self._script.rewind.refuse_early_end()

    def begin_epoch(self) -> None:
        """Tells the driver that the script begins to iterate over its loader."""
        self._is_behind_loop = False
        self._driver.begin_epoch()

    def _save_first_state(self) -> None:
        """Saves the state at the beginning of the training, once.

        All processes of a rank take part in saving. So do not call this when a single process may only look at a batch.
        """
        if not self._has_saved_first_state and not self.is_catching_up:
            self._has_saved_first_state = True
            self._driver.save_state()

    def before_step(self, optimizer: Any, is_computed: bool) -> bool:
        self._save_first_state()
        self.clock.rates.record(self.clock.batches + self.clock.pending)
        if is_computed:
            self._run.begin_step()
        else:
            self._driver.revision.complete_recording()
        return True

    def after_step(self, is_last: bool, is_computed: bool) -> None:
        """Counts a step. The last one of an epoch is followed by a merge, because the script may save the model."""
        epochs = self._epochs
        epochs.count_step(is_last)
        self._has_stepped_since_merge = True
        if is_computed:
            self._driver.step()
        self._last_epoch.discard()
        if self.is_catching_up or self._run.world == 1:
            return
        if epochs.position.ended and is_last:
            self._is_behind_loop = True
            self.merge()
        elif epochs.is_in_last_batch and self.clock.is_batch_over:
            self.merge()

    def count_step(self) -> None:
        """Counts an update that the script has made without an optimizer object."""
        self._epochs.count_step()
        self._has_stepped_since_merge = True
        self._driver.step()
        self._last_epoch.discard()

    def merge(self) -> None:
        """Merges the models of the ranks at the end of an epoch."""
        self._run.merge(may_lag=True)

    def count_open_batches(self, has_stepped: bool) -> int:
        if self.is_catching_up:
            return int(has_stepped)
        epochs = self._epochs
        # A loop whose steps Nexus cannot see, such as that of Keras, has trained its last batch too.
        is_batch_trained = has_stepped or (epochs.is_in_last_batch and not self._train_state.optimizers)
        reached = epochs.position.batches_given if is_batch_trained and self._rota.turns == 1 else epochs.reached
        return self._complete_round(reached)

    def _count_to_position(self) -> None:
        for _ in range(self._rota.complete(self._epochs.reached)):
            self._driver.end_batch()

    def after_batch(self) -> None:
        """Counts a trained batch, which may begin a merge of the ranks' weights, and saves the state if that is due."""
        self._last_epoch.discard()
        self._save_first_state()
        self._count_own_batch()
        self._driver.save_state()

    def end_script(self) -> None:
        """Merges the last steps of a loop that has ended within an epoch, as one over ``islice`` does.

        An interrupted script may have failed. Its next attempt would not repeat that merge.
        """
        if self.has_one_clock and not (self.is_catching_up or self._epochs.is_interrupted):
            self.merge()

    def offer_saving(self, local_tensors: TensorsByName) -> None:
        """Saves the state after a merge of weights if the epoch has ended. Otherwise the batch's end saves it."""
        # A restarted script could not continue in the middle of the body of its loop, or after a step behind it.
        if self._epochs.position.ended and not self._is_behind_loop:
            self._driver.save_state()

    def fill_snapshot(self, snapshot: Snapshot, for_others: bool) -> None:
        """Adds the position in the data, the script's variables and any accumulated gradients to a snapshot."""
        position, values, objects = self._last_epoch.rewind(snapshot) or (self._epochs.position, None, None)
        snapshot.position = position.encode()
        self.files.mark_rows((position.epoch, position.batches_given))
        snapshot.script = self._script.describe(values, for_others, objects)
        has_gradients = position.pending_batches and (self._rota.turns == 1 or self.clock.has_gradients)
        snapshot.gradients = read_gradients(self._train_state.optimizers) if has_gradients else {}
        if self.has_one_clock:
            clock = self.clock.describe(position.batches_given, self._batches_per_epoch)
            snapshot.clock = replace(clock, rota=self._rota.to_dict())

    def restore(self) -> None:
        """Restores the saved state just before the loop gets its first new batch.

        That undoes what the script did while it was catching up. If there is nothing to restore, this method saves the
        first state instead.
        """
        saved = self._driver.saved
        if not saved:
            if self._run.processes == 1:
                self._save_first_state()
            return
        position = Position(*saved.position)
        self.files.cut_rows((position.epoch, position.batches_given))
        self._epochs.position = position
        # The engines were restored before the loop.
        named = {name: value for name, value in saved.named.items() if name not in self._engine_names}
        self._driver.restore(named=named)
        self._has_stepped_since_merge = False
        if saved.clock:
            self.clock.restore(saved.clock)
        if position.ended or (self._epochs.share and position.batches_given >= self._batches_per_epoch):
            position.ended = True
            self.leave_epoch()  # The state may be from before the last exchange of the epoch.
