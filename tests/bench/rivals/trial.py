"""One job of one system. The scenarios follow each other in it, and the figures come from the learners' diaries."""

import json
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from itertools import pairwise
from pathlib import Path

from rivals.machines import LEARNERS, Machines, need, until
from rivals.systems import SYSTEMS

HERE = Path(__file__).absolute().parent


class Diaries:
    """The notes of each learner, one for each step, as work.py writes them."""

    def __init__(self, folder):
        self._paths = {n: folder / f"m{n}.jsonl" for n in LEARNERS}
        self._notes, self._offsets = {n: [] for n in LEARNERS}, dict.fromkeys(LEARNERS, 0)
        for path in self._paths.values():
            path.touch()

    def read(self, machine, began=0.0, ended=float("inf")):
        with open(self._paths[machine], "rb") as file:
            file.seek(self._offsets[machine])
            for line in file.read().split(b"\n")[:-1]:
                self._offsets[machine] += len(line) + 1
                self._notes[machine].append(json.loads(line))
        return [note for note in self._notes[machine] if began <= note["at"] < ended]

    def find_merge(self, after):
        """Returns when m1 began its first step after an exchange."""
        return next((note["at"] for note in self.read(1, after) if note["merged"]), None)

    def align(self, machine, moment, seconds):
        """Returns the nearest start of a cycle of this learner within so many seconds, or else that of its next step."""
        starts = [note["at"] for note in self.read(machine, moment - seconds, moment + seconds) if note["merged"]]
        following = next((note["at"] for note in self.read(machine, moment, moment + seconds)), moment)
        return min(starts, key=lambda start: abs(start - moment), default=following)

    def select_useful(self, notes):
        """Returns the steps that have reached the model of another learner."""
        gained = {slot for n in LEARNERS for note in self.read(n) for slot in note["gained"]}
        return [note for note in notes if note["slot"] in gained]

    def read_gaps(self, machine, began, ended):
        """Returns for each step how much longer than its length it took until the next one began."""
        return [
            after["at"] - note["at"] - note["length"]
            for note, after in pairwise(self.read(machine, began))
            if note["at"] < ended
        ]


class Trial:
    def __init__(self, settings):
        self._settings, self._system, self._folder = settings, SYSTEMS[settings["system"]], Path(settings["folder"])
        self._diaries = Diaries(self._folder)
        self._machines = Machines(
            self._folder,
            settings["mbit"],
            {
                "PATH": f"{settings['environment']}/bin:/usr/sbin:/usr/bin:/bin",
                "PYTHONPATH": str(self._folder),
                "PYTHONUNBUFFERED": "1",
                "OMP_NUM_THREADS": "1",
                "GLOO_SOCKET_IFNAME": "eth0",
                "RIVALS": json.dumps({**settings, "origin": time.time()}),
            },
        )
        self._merged = 0.0  # the end of the last window

    def _pass_window(self, seconds):
        """Waits for whole cycles of at least this length. Returns their start and end."""
        began = self._merged
        time.sleep(max(began + seconds - time.time(), 0))
        self._merged = need("an exchange", lambda: self._diaries.find_merge(began + seconds))
        return began, self._merged

    def _rate(self, began, ended):
        """Returns the useful steps, in percent of those that learners of these speeds would make without any loss."""
        diaries, notes, ideal = self._diaries, {}, 0.0
        for n in LEARNERS:
            first, last = (diaries.align(n, one, (ended - began) / 4) for one in (began, ended))
            notes[n] = diaries.read(n, first, last)
            ideal += (last - first) / statistics.mean(note["length"] for note in notes[n] or diaries.read(n))
        useful = [note for own in notes.values() for note in own]
        if self._system.merges:  # a step is lost if a later one arrives without it
            until(
                lambda: all(diaries.select_useful(diaries.read(n, own[-1]["at"])) for n, own in notes.items() if own),
                self._settings["patience"],
            )
            useful = diaries.select_useful(useful)
        return 100 * len(useful) / ideal

    def _count(self):
        return time.time(), self._machines.read_processor_seconds(), self._machines.read_sent_bytes()

    def _calm(self):
        before = self._count()
        began, ended = self._pass_window(self._settings["seconds"])
        seconds, processor, sent = (now - then for now, then in zip(self._count(), before))
        processor, sent = (one * (ended - began) / seconds for one in (processor, sent))
        until(lambda: all(self._diaries.read(n, ended) for n in LEARNERS), self._settings["patience"])
        gaps = [gap for n in LEARNERS for gap in self._diaries.read_gaps(n, began, ended)]
        cycles, usual = sum(note["merged"] for note in self._diaries.read(1, began, ended)), statistics.median(gaps)
        figures = {
            "pause": (sum(gaps) - usual * len(gaps)) / len(LEARNERS) / cycles,
            "between": 1000 * usual,
            "processor": 1000 * processor / len(gaps),
            "every": len(gaps) / len(LEARNERS) / cycles,
            "sent": sent / cycles / 1e6,
            "memory": self._machines.read_memory_bytes() / 1e9,
        }
        return figures, (began, ended)

    def _vanish(self):
        """m3 freezes in the middle of a cycle. Returns the longest pause of the others until they have exchanged newer steps."""
        now, diaries = time.time(), self._diaries
        merged = need("an exchange", lambda: diaries.find_merge(now))
        time.sleep(max(merged + self._settings["step"] * self._settings["every"] / 2 - time.time(), 0))
        self._machines.freeze(3)
        began = time.time()
        goes_on = until(
            lambda: all(diaries.select_useful(diaries.read(n, began)) for n in (1, 2)), self._settings["patience"]
        )
        gaps = [gap for n in (1, 2) for gap in diaries.read_gaps(n, began - self._settings["step"], time.time())]
        lasting = [time.time() - diaries.read(n)[-1]["at"] for n in (1, 2)]
        return {"stand": max(gaps)} if goes_on else {"stand": float("inf"), "at least": max(gaps + lasting)}

    def _reach_accuracy(self):
        """Lets all learners train for a time, and stops them. Then judge.py tests the models that they have saved."""
        began = self._merged
        time.sleep(self._settings["seconds"])
        for n in LEARNERS:
            self._machines.freeze(n)
        environment = {**self._machines.environment, "RIVALS": json.dumps({**self._settings, "began": began})}
        return json.loads(subprocess.check_output(["python", "judge.py"], cwd=self._folder, env=environment))

    def run(self):
        scenarios, diaries = self._settings["scenarios"], self._diaries
        self._system.start(self._machines)
        need("the first steps", lambda: all(diaries.read(n) for n in LEARNERS))
        self._merged = max(diaries.read(n)[0]["at"] for n in LEARNERS)
        if "accuracy" in scenarios:
            return self._reach_accuracy()
        for _ in range(self._settings["warm_up"]):
            self._pass_window(2 * self._settings["step"])
        windows = {}
        figures, windows["useful"] = self._calm()
        if "slow" in scenarios:
            (self._folder / "slow").touch()
            windows["slow"] = self._pass_window(self._settings["seconds"] / 2)
            (self._folder / "slow").unlink()
        figures.update({name: self._rate(*window) for name, window in windows.items()})
        return {**figures, **(self._vanish() if "vanish" in scenarios else {})}


def run(settings, logs):
    """Returns the figures of a trial, or None if it has failed. The folder ``logs`` gets the output and the diary of each machine."""
    with tempfile.TemporaryDirectory(prefix="", dir="/tmp") as folder:  # short, for the paths of Ray's sockets
        for script in [HERE / "work.py", HERE / "judge.py", *HERE.glob("learn_*.py")]:
            shutil.copy(script, folder)
        try:
            done = subprocess.run(
                [
                    "unshare",
                    "--net",
                    "--pid",
                    "--mount",
                    "--mount-proc",
                    "--kill-child",
                    sys.executable,
                    "-c",
                    f"import sys; sys.path.insert(0, {str(HERE.parent)!r}); from rivals import trial; trial.main()",
                ],
                input=json.dumps({**settings, "folder": folder}),
                stdout=subprocess.PIPE,
                text=True,
            )
        finally:
            logs.mkdir(exist_ok=True)
            for path in Path(folder).glob("m[0-3].[jl]*"):
                shutil.copy(path, logs)
    return None if done.returncode else json.loads(done.stdout)


def main():
    print(json.dumps(Trial(json.load(sys.stdin)).run()))
