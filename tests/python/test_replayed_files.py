"""A script that catches up leaves no trace in its files, however it writes them."""

import csv
import json
import logging
import os
import shutil
import subprocess
import time
from pathlib import Path

import numpy
import pytest
import torch

from nexus.torch.auto import best_files, files
from nexus.torch.auto.files import FileGuard
from nexus.torch.core.state import SavedObjects


class Rank:
    """Starts the attempts of a rank in this process. What is written before ``start`` is from an earlier attempt."""

    def __init__(self, folder, monkeypatch):
        self.attempt, self.exit_hooks, self._monkeypatch = -1, [], monkeypatch
        folder.mkdir()
        monkeypatch.chdir(folder)
        monkeypatch.setenv("NEXUS_TASK_FILE", str(folder / ".task"))
        monkeypatch.setenv("NEXUS_JOB_ID", "job-1")
        monkeypatch.setattr(files.ending, "call_at_any_exit", self.exit_hooks.append)
        monkeypatch.setattr(torch, "save", torch.save)
        self.start()
        FileGuard().release()

    def start(self):
        """Kills the present attempt, and runs the next one up to its ``import nexus.torch``."""
        for hook in self.exit_hooks:
            if hook.__name__ == "close":
                hook.__self__._stop_listening()
        self.exit_hooks.clear()
        torch.save = torch.serialization.save
        self.attempt += 1
        self._monkeypatch.setenv("NEXUS_ATTEMPT", str(self.attempt))
        Path(".task").touch()
        while Path(".clock").touch() or Path(".clock").stat().st_mtime_ns <= Path(".task").stat().st_mtime_ns:
            time.sleep(0.001)
        files.record_from_here()

    def catch_up(self, sees_other_model=True):
        guard = FileGuard()
        guard.protect()
        if sees_other_model:
            guard.track_writes()
        return guard

    def restart(self):
        self.start()
        return self.catch_up()

    def exit(self):
        while self.exit_hooks:
            self.exit_hooks.pop()()


@pytest.fixture
def rank(tmp_path, monkeypatch):
    rank = Rank(tmp_path / "rank", monkeypatch)
    yield rank
    rank.exit()
    files._early.clear()


@pytest.fixture
def without_spares(monkeypatch):
    """Lets all files count as large."""
    monkeypatch.setattr(files, "_SPARE_FILES_MAX", 0)


def read_tree():
    def read(path):
        return os.readlink(path) if path.is_symlink() else path.is_dir() or (path.read_bytes(), path.stat().st_mtime_ns)

    return {str(path): read(path) for path in Path().rglob("*") if not str(path).startswith(".")}


def append(path, text):
    with open(path, "a") as file:
        file.write(text)


def save_to_object(value):
    with open("model.pt", "wb") as file:
        torch.save(value, file)


def save_and_rename(value):
    torch.save(value, "model.tmp")
    os.replace("model.tmp", "model.pt")


def save_safetensors(value):
    pytest.importorskip("safetensors.torch").save_file({"a": torch.ones(value)}, "model.safetensors")


def replace_folder(value):
    os.makedirs("new/inner")
    Path("new/inner/weights").write_text(str(value))
    shutil.rmtree("best", ignore_errors=True)
    os.rename("new", "best")


def link_latest(value):
    Path("latest").unlink(missing_ok=True)
    os.symlink(f"epoch-{value}", "latest")


def edit(value):
    Path("table").touch()
    with open("table", "r+") as file:
        file.write(str(value))


def append_and_rewrite(value):
    append("log", f"{value}\n")
    Path("log").write_text(Path("log").read_text()[::-1])


def keep_last_three(value):
    os.mkdir(f"checkpoint-{value}")
    Path(f"checkpoint-{value}/state.json").write_text(json.dumps(time.time()))
    if value > 3:
        shutil.rmtree(f"checkpoint-{value - 3}")


WRITERS = {
    "pathlib": lambda value: Path("result.json").write_text(json.dumps(value)),
    "append": lambda value: append("log.csv", f"{value}\n"),
    "torch": lambda value: torch.save(value, "model.pt"),
    "numpy": lambda value: numpy.save("array.npy", numpy.ones(value)),
    "copy": lambda value: (Path("a").write_text(str(value)), shutil.copy("a", "b")),
    "truncate": lambda value: (append("cut", "x" * 9), os.truncate("cut", value)),
    **{one.__name__: one for one in (save_to_object, save_and_rename, save_safetensors, replace_folder)},
    **{one.__name__: one for one in (link_latest, edit, append_and_rewrite, keep_last_three)},
}


@pytest.mark.parametrize("is_killed", [False, True])
@pytest.mark.parametrize("writer", WRITERS)
def test_the_files_of_an_earlier_attempt_stay_as_they_were(rank, without_spares, writer, is_killed):
    for epoch in range(1, 8):
        WRITERS[writer](epoch)
    before = read_tree()
    for _ in range(1 + is_killed):
        guard = rank.restart()
        assert read_tree() == before
        for epoch in range(1, 5):
            WRITERS[writer](epoch)
    guard.release()
    assert read_tree() == before
    WRITERS[writer](8)
    after = read_tree()
    rank.restart().release()
    assert read_tree() == after != before


def test_a_large_file_is_not_copied_and_the_script_reads_what_it_has_written(rank, without_spares):
    Path("best").write_text("true")
    inode = os.stat("best").st_ino
    guard = rank.restart()
    Path("best").write_text("false")
    assert Path("best").read_text() == "false"
    guard.release()
    assert (os.stat("best").st_ino, os.stat("best").st_nlink, Path("best").read_text()) == (inode, 1, "true")


def test_torch_saves_nothing_over_a_whole_model(rank):
    torch.save(0, "old.pt")
    Path("cut.pt").write_text("PK")
    guard = rank.restart()
    for epoch in (1, 2):
        for path in ("old.pt", "cut.pt", "new.pt"):
            torch.save(epoch, path)
    assert list(map(torch.load, ("old.pt", "cut.pt", "new.pt"))) == [0, 2, 2]
    assert guard.release() == ["new.pt"] and guard.has_blocked_save and torch.save is torch.serialization.save


def test_a_small_file_is_safe_from_another_program(rank):
    Path("picture.png").write_text("true")
    before = read_tree()
    guard = rank.restart()
    subprocess.run(["sh", "-c", "echo false >picture.png"], check=True)
    guard.release()
    assert read_tree() == before


@pytest.mark.parametrize("is_moved", [False, True])
@pytest.mark.parametrize("opens_first", [False, True])
@pytest.mark.parametrize("mode", ["w", "a", "w+"])
def test_a_table_that_stays_open_has_one_row_for_each_epoch(rank, mode, opens_first, is_moved):
    if not is_moved:
        Path("log.csv").write_text("epoch,top1\n0,true\n1,true\n")
    rank.start()
    guard = None if opens_first else rank.catch_up()
    with open("log.csv", mode) as file:
        table = csv.writer(file, lineterminator="\n")
        table.writerow(["epoch", "top1"])
        guard = guard or rank.catch_up()
        table.writerows([[0, "false"], [1, "false"]])
        guard.release()
        table.writerow([2, "true"])
    assert Path("log.csv").read_text() == "epoch,top1\n" + "0,true\n1,true\n" * (not is_moved) + "2,true\n"


def test_a_handler_of_logging_goes_on_after_the_earlier_lines(rank):
    Path("train.log").write_text("epoch 0\n")
    rank.start()
    handler = logging.FileHandler("train.log", "w")
    guard = rank.catch_up()
    handler.emit(logging.makeLogRecord({"msg": "epoch 0 again"}))
    guard.release()
    handler.emit(logging.makeLogRecord({"msg": "epoch 1"}))
    handler.close()
    assert Path("train.log").read_text() == "epoch 0\nepoch 1\n"


def test_a_new_file_of_events_keeps_its_first_record(rank):
    """TensorBoard opens its file again for each record."""
    guard = rank.restart()
    Path("events.out.1").write_bytes(b"\0version")
    append("events.out.1", "\0false")
    guard.release()
    assert Path("events.out.1").read_bytes() == b"\0version"


def test_data_that_the_script_prepares_at_its_top_stays(rank):
    rank.start()
    for text in ("half", "whole"):
        for number in range(3):
            Path(f"data-{number}").write_text(text)
    rank.catch_up()
    rank.restart().release()
    assert [path.read_text() for path in Path().glob("data-*")] == ["whole"] * 3


def test_a_script_that_begins_anew_keeps_what_it_writes(rank):
    Path("log.csv").write_text("old")
    rank.start()
    Path("log.csv").write_text("new")
    FileGuard().release()
    rank.restart().release()
    assert Path("log.csv").read_text() == "new"


def replay_on_a_new_worker(guard):
    os.makedirs("out/best")
    for epoch in range(3):
        torch.save(epoch, f"out/epoch-{epoch}.pt")
        torch.save(epoch, "out/last.pt")
        append("out/log.csv", "epoch\n" * (epoch == 0) + f"{epoch}\n")
    for name in ("model-1-of-2.bin", "model-2-of-2.bin", "resnet18.pt"):
        Path("out/best", name).touch()
    guard.release()
    assert len(os.listdir("out/best")) == 3
    return sorted(os.listdir("out")), Path("out/log.csv").read_text()


def test_a_moved_rank_keeps_no_file_of_an_epoch_but_can_still_use_it(rank):
    assert replay_on_a_new_worker(rank.restart()) == (["best", "last.pt", "log.csv"], "epoch\n")
    os.remove("out/epoch-0.pt")
    assert torch.load("out/epoch-1.pt") == 1
    rank.exit()
    assert not Path("out/epoch-2.pt").exists() and not list(Path().rglob("*.withheld"))


def test_new_files_stay_if_the_script_has_seen_the_true_models(rank):
    rank.start()
    names, rows = replay_on_a_new_worker(rank.catch_up(sees_other_model=False))
    assert len(names) == 6 and rows == "epoch\n0\n1\n2\n"


def test_a_script_that_fails_while_it_catches_up_leaves_no_trace(rank):
    Path("log.csv").write_text("0\n")
    rank.restart()
    append("log.csv", "0\n")
    rank.exit()
    assert Path("log.csv").read_text() == "0\n"


def test_a_late_rank_leaves_the_rows_of_others_in_a_shared_folder(rank, tmp_path, monkeypatch):
    monkeypatch.setenv("NEXUS_RANK", "1")
    (tmp_path / "model").write_text("true")
    guard = rank.restart()
    (tmp_path / "model").write_text("false")
    append(tmp_path / "log", "1\n")
    subprocess.run(["sh", "-c", "echo 0 >>../log"], check=True)
    guard.release()
    assert (tmp_path / "model").read_text() == "true" and (tmp_path / "log").read_text().endswith("0\n")


@pytest.mark.parametrize(("place", "rows"), [("epoch 1", "0\n1\n"), ("of another rank", "0\n1\n2\n")])
def test_rows_after_the_snapshot_are_not_written_twice(rank, place, rows):
    with open("log.csv", "w") as file:
        file.write("0\n1\n")
        FileGuard().mark_rows("epoch 1")
        file.write("2\n")
    rank.start()
    with open("log.csv", "w") as file:
        guard = rank.catch_up(sees_other_model=False)
        file.write("0\n1\n")
        guard.release()
        guard.cut_rows(place)
        file.write("next\n")
    assert Path("log.csv").read_text() == rows + "next\n"


def test_a_log_that_the_catching_up_has_not_touched_is_cut_at_its_next_row(rank):
    Path("old.csv").write_text("0\n")
    FileGuard().mark_rows("epoch 1")
    for name in ("old.csv", "new.csv", "other.csv"):
        append(name, "1\n")
    for _ in range(2):
        rank.start()
        guard = rank.catch_up(sees_other_model=False)
        guard.release()
        guard.cut_rows("epoch 1")
        guard.mark_rows("epoch 1")
        append("old.csv", "again\n")
        append("new.csv", "again\n")
    assert [Path(f"{name}.csv").read_text() for name in ("old", "new", "other")] == ["0\nagain\n", "again\n", "1\n"]


@pytest.mark.parametrize("epochs", [1, 3])
def test_a_best_model_is_kept_while_it_improves_in_each_epoch(rank, epochs):
    watch, saved = best_files.BestFiles(lambda: 100), SavedObjects()
    watch.begin()
    os.mkdir("best")
    for epoch in range(epochs):
        for path in ("best.pt", "best/model.bin", "last.pt", f"best-{epoch}.pt"):
            Path(path).write_text("x" * (100 + epoch))
        for path in ("best/config.json", "log.csv"):
            append(path, "x")
        watch.begin_epoch()
    watch.add_to(saved)
    assert best_files.list_kept(saved) == {"best.pt", "best/model.bin", "best/config.json"}
