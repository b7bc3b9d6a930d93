"""What the two lines read from the interpreter: loops and variables. test_interpreters.py runs this on other Pythons."""

import itertools
import os
import socket
import subprocess
import sys
import time
from contextlib import suppress
from dataclasses import replace
from types import SimpleNamespace

import pytest
import torch

from nexus.torch.auto import frames
from nexus.torch.auto.variables import ScriptVariables
from nexus.torch.core.state import SavedVariables
from nexus.torch.core.state.packing import pack, unpack

GLOBAL_STEP = 0


# ---- loops ---------------------------------------------------------------------------------------------------


def watched(endings):
    try:
        yield from range(5)
    except GeneratorExit:
        endings.append((frames.left_by_break(), frames.left_on_purpose()))
        raise


def wrapped(batches):
    for batch in batches:  # as in tqdm
        yield batch


def by_break(make):
    for _ in make():
        break


def by_return(make):
    for batch in make():
        return batch


def by_islice(make):
    for _ in itertools.islice(make(), 2):
        pass


def by_exception(make):
    with suppress(ZeroDivisionError):
        for _ in make():
            divmod(1, 0)


@pytest.mark.parametrize("wrap", [iter, enumerate, wrapped])
@pytest.mark.parametrize(
    ("loop", "ending"),
    [(by_break, (True, True)), (by_return, (True, True)), (by_islice, (False, True)), (by_exception, (False, False))],
)
def test_a_generator_knows_how_its_loop_was_left(loop, ending, wrap):
    endings = []
    for _ in range(100):  # the interpreter replaces instructions that run often
        loop(lambda: wrap(watched(endings)))
    assert endings == [ending] * 100


def test_a_generator_knows_whether_a_for_statement_uses_its_batch():
    names = {"__name__": "nexus.loop", "frames": frames}
    exec("def batches(): yield frames.is_in_for(), frames.is_in_plain_for()", names)  # noqa: S102 - as a part of Nexus
    batches = names["batches"]
    for found in enumerate(batches()):
        assert found == (0, (True, True))
    assert next(batches()) == (False, False)


@pytest.mark.parametrize(
    ("version", "name", "warns"), [(None, "CPython", False), ((3, 99), "CPython", True), (None, "PyPy", True)]
)
def test_an_untested_interpreter_is_named(monkeypatch, caplog, version, name, warns):
    monkeypatch.setattr(frames, "sys", SimpleNamespace(version_info=version or sys.version_info, abiflags=""))
    monkeypatch.setattr(frames.platform, "python_implementation", lambda: name)
    frames.check_interpreter.__wrapped__()
    assert (f"not on {name}" in caplog.text and "nexus.torch.DiLoCo" in caplog.text) == warns


# ---- variables -----------------------------------------------------------------------------------------------


def restart(script, models=()):
    """Runs a script twice. Where the first run calls ``there``, the second one gets its variables."""
    first, second, saved = ScriptVariables(models), ScriptVariables(models), []
    script(0, first.record_initial, lambda: saved.append(pack(first.describe().to_dict())))
    result = script(1, second.record_initial, lambda: second.write(SavedVariables.from_dict(unpack(saved[0]))))
    second.log_restored()
    return result


def test_locals_cells_globals_and_attributes_are_restored():
    class Trainer:
        def run(self, attempt, begin, there):
            global GLOBAL_STEP
            local = cell = self.count = GLOBAL_STEP = 0
            best, total = None, torch.zeros(())
            totals = [total]
            begin()
            if not attempt:
                local, cell, self.count, GLOBAL_STEP, best = 1, 2, 3, 4, 0.5
                total += 6
            there()
            return local, (lambda: cell)(), self.count, GLOBAL_STEP, best, float(totals[0]), attempt

    assert restart(Trainer().run) == (1, 2, 3, 4, 0.5, 6, 1)


@pytest.mark.parametrize(
    "small_ids", [0, 1 << 22]
)  # all are small in a container, and when the IDs have wrapped around
def test_what_belongs_to_the_process_stays(tmp_path, caplog, monkeypatch, small_ids):
    monkeypatch.setattr("nexus.torch.auto.process._ACCIDENTAL_PID_MAX", small_ids)
    caplog.set_level("INFO", "nexus")
    things = []  # stay open, so that the second run gets other numbers

    def script(attempt, begin, there):
        descriptor = lazy = None
        begin()
        for old in things:
            os.dup2(1, old.fileno())
        file, other = ((tmp_path / f"{name}-{attempt}").open("w") for name in ("logs/epoch", "other"))
        server, child = socket.create_server(("127.0.0.1", 0)), subprocess.Popen("cat", stdin=subprocess.PIPE)
        things.extend([file, other, server])
        descriptor, listener, port, pid = file.fileno(), server.fileno(), server.getsockname()[1], child.pid
        lazy = None if attempt else other.fileno()
        began, tick, deadline, nanoseconds = time.time(), time.perf_counter(), time.time() + 600, time.monotonic_ns()
        count = server.fileno() if attempt else file.fileno()  # by chance
        before = iter([(descriptor, listener, port, pid, lazy, began, tick, deadline, nanoseconds)])  # is not restored
        there()
        child.communicate()
        assert (descriptor, listener, port, pid, lazy, began, tick, deadline, nanoseconds) == next(before)
        return count

    (tmp_path / "logs").mkdir()
    try:
        assert restart(script) == things[0].fileno()
    finally:
        for thing in things:
            thing.close()
    assert (
        "stay as they are: began, deadline, descriptor, lazy, listener, nanoseconds, pid, port, tick\n" in caplog.text
    )


@pytest.mark.parametrize("mode", ["w", "wb"])
def test_a_file_that_the_training_has_opened_stays_usable(tmp_path, mode):
    def script(attempt, begin, there):
        begin()
        with (tmp_path / str(attempt)).open(mode) as file:
            files = {"log": file}
            there()
            files["log"].write("a" if mode == "w" else b"a")
            file.write("b" if mode == "w" else b"b")

    restart(script)
    assert (tmp_path / "1").read_text() == "ab"


def test_a_sum_returns_to_the_device_of_the_model():
    """The device "meta" has no values, but it is another one."""
    variables, total = ScriptVariables([torch.nn.Linear(1, 1, device="meta")]), 0.0
    variables.record_initial()
    total = torch.ones((), device="meta")
    saved, total = variables.describe(), 0.0
    variables.write(replace(saved, numbers={name: torch.ones(()) for name in saved.devices}))
    assert total.device.type == "meta"


def test_an_overwritten_output_of_a_cuda_graph_is_left_out():
    class Overwritten(torch.Tensor):
        """A double: only a GPU has CUDA graphs."""

        def clone(self):
            raise RuntimeError("accessing tensor output of CUDAGraphs that has been overwritten by a subsequent run")

    variables, _stale, fresh = ScriptVariables([]), torch.ones(()).as_subclass(Overwritten), torch.ones(())
    assert [name.rpartition(":")[2] for name in variables.describe().devices] == ["fresh"] and fresh


def test_the_variables_of_loops_are_told_from_other_variables():
    def train():
        for epoch in range(1):
            copied = epoch
            for number, (x, *rest) in enumerate([(1, 2)]):
                total = copied + number + x + len(rest)
                return total, frames.find_loop_variables()

    assert train()[1] == {"epoch", "number", "x", "rest"}
