"""The length of a training, as the two lines find it in the script's own loop."""

import itertools
import math
from types import SimpleNamespace

import pytest

from nexus.torch.auto import length
from nexus.torch.core.driver import JobDriver

LOADER = [(None, None)] * 10
SETTINGS = {"epochs": 5}


class Training:
    """Counts as a driver does, and keeps the estimate of each step."""

    def __init__(self, loader=LOADER, progress=0):
        self.length = length.LoopLength()
        self.length.set_loader(loader)
        self.progress = progress
        self.totals = []

    def step(self):
        self.progress += 1
        self.totals.append(self.length.estimate(self.progress, math.ceil(self.progress / len(LOADER))))

    def train_epoch(self):
        for _ in LOADER:
            self.step()

    def knows_end(self, after=0):
        """The estimate may be some steps late, because it sees a new iteration only after its first step."""
        return all(self.progress <= total <= 1.15 * self.progress for total in self.totals[after:])


def plain(run):
    for _ in range(5):
        run.train_epoch()


def from_one(run, arguments=SimpleNamespace(epochs=5)):  # noqa: B008
    for _ in range(1, arguments.epochs + 1):
        run.train_epoch()


def overwritten(run):
    for _ in range(SETTINGS.get("epochs")):
        for _, _batch in enumerate(LOADER):
            run.step()


def one_pass(run):
    for _number, (_x, _y) in enumerate(LOADER):
        run.step()


def in_lambda(run):
    for _ in range(5):
        (lambda: [run.train_epoch() for _ in "a"])()


def progress_bars(run):
    tqdm = pytest.importorskip("tqdm")
    for _ in tqdm.trange(5, disable=True):
        run.train_epoch()


def stored_progress_bar(run):
    bar = pytest.importorskip("tqdm.auto").tqdm(range(5), disable=True)
    for _ in bar:
        run.train_epoch()


@pytest.mark.parametrize(
    "script", [plain, from_one, overwritten, one_pass, in_lambda, progress_bars, stored_progress_bar]
)
def test_a_loop_over_epochs_has_a_length_from_its_first_step(script):
    run = Training()
    script(run)
    assert run.totals[0] == run.progress and run.knows_end(), run.totals


def steps(run):
    for _ in range(0, 200, 2):
        run.step()


def moving_start(run, number=7):
    for number in range(number, 107):  # noqa: B007, B020
        run.step()


def nested(run):
    for _epoch in range(4):
        for _ in range(len(LOADER) * 10):
            run.step()


def zipped(run):
    for _number, _ in zip(range(100), itertools.cycle(LOADER)):
        run.step()


@pytest.mark.parametrize("script", [steps, moving_start, nested, zipped])
def test_a_loop_over_steps_is_measured(script):
    run = Training(None)
    script(run)
    assert run.knows_end(after=10), run.totals


@pytest.mark.parametrize("loader", [None, LOADER * 9], ids=["a stream", "a break in each epoch"])
def test_the_first_epoch_tells_the_size_of_the_others(loader):
    run = Training(loader)
    plain(run)
    assert run.knows_end(after=10), run.totals


def test_a_resumed_script_counts_its_earlier_epochs():
    run = Training(progress=30)
    for _ in range(3, 8):
        run.train_epoch()
    assert run.totals[0] == 80 and run.knows_end(), run.totals


def test_each_of_two_loops_has_its_own_end():
    run = Training()
    plain(run)
    plain(run)
    assert (run.totals[0], run.totals[50]) == (50, 100)


def test_run_epochs_tells_the_length_of_any_loop():
    run = Training()
    while run.progress < 50:
        run.length.epochs = range(run.progress // 10, 5)
        run.train_epoch()
    assert run.knows_end(), run.totals


def test_other_loops_have_no_length_and_nothing_is_called_again():
    run, calls, numbers = Training(), [], iter([1, 2, 3])

    def count_epochs():
        calls.append(1)
        return 2

    for _ in range(count_epochs()):
        run.train_epoch()
    for _ in range(next(numbers)):
        run.train_epoch()
    for _ in reversed(range(2)):
        run.train_epoch()
    while run.progress < 70:
        plain(run)
    exec("for _ in range(2): run.train_epoch()", {"run": run})  # noqa: S102 (a loop without a source)
    assert not any(run.totals[:100]) and len(calls) == 1 and next(numbers) == 2


@pytest.mark.parametrize(
    ("scheduled", "looped", "expected"),
    [(0, 0, 0), (0, 400, 100), (50, 4_000_000, 50), (500, 400, 100), (9, 400, 100), (9, 0, 0)],
)
def test_the_shorter_length_holds_until_it_has_passed(scheduled, looped, expected):
    """One of four ranks has computed 10 batches."""
    driver = SimpleNamespace(
        _total_steps=0,
        _expected_batches=0,
        _length_estimator=SimpleNamespace(estimate=lambda _: scheduled),
        _follow_loop=lambda _: looped,
        progress=40,
    )
    assert JobDriver._estimate_length(driver, 10) == expected
