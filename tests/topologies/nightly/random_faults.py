"""Runs staged_training.py under seeded faults, each time on a new cluster. random_faults_test.sh has the arguments.

The seed chooses the faults, their victims and their stages. The exact moment within a stage depends on the machine."""

import json
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

NEXUS, PYTHON, WORK = sys.argv[1], sys.argv[2], Path(sys.argv[3])
RANKS, EPOCHS, SAMPLES, BATCH = 3, 4, 288, 4
#: Stage 0 is the start of the job, and the epochs follow. Then the ranks finish, one tests, and its Python shuts down.
FINISHES, TESTS, SHUTS_DOWN = EPOCHS + 1, EPOCHS + 2, EPOCHS + 3
#: After these faults, the manual promises the same bits for fixed DiLoCo. So it does after any fault after the training.
GENTLE = ("kill_rank", "kill_leader", "pause_rank", "pause_worker", "restart_worker", "new_keys")
FAULTS = (*GENTLE, "kill_rank", "kill_worker", "lose_disk", "lose_disk", "drain", "preempt")
LATE_FAULTS = ("kill_rank", "kill_worker", "lose_disk", "drain", "preempt")
LOSS_MAX = 0.01  # it begins at 8
PATIENCE_S = 600
#: The folder of a cluster with slow links, which all runs share. There the model has so many further parameters.
SLOW_CLUSTER, BALLAST = os.environ.get("FAULT_CLUSTER"), 1_100_000


def send(pid, number):
    with suppress(ProcessLookupError):
        os.kill(pid, number)


class Run:
    def __init__(self, kind, seed):
        """seed: 0 has no faults."""
        chance = self.chance = random.Random(seed)
        self.kind, self.folder, self.job = kind, WORK / f"{kind}-{seed}", ""
        self.cluster = Path(SLOW_CLUSTER or self.folder / "cluster")
        self.form = chance.choice(("lines", "finish") if kind == "ddp" else ("lines", "finish", "explicit", "explicit"))
        self.tester = 0 if kind == "elastic" else chance.choice((0, 0, 1, 2))
        faults = GENTLE if chance.random() < 0.3 else FAULTS
        self.plan = [
            (chance.randrange(TESTS), chance.choice(faults), chance.randrange(RANKS))
            for _ in range(chance.randint(1, 6) if seed else 0)
        ]
        self.plan += [
            (stage, chance.choice(LATE_FAULTS), self.tester)
            for stage in (TESTS, SHUTS_DOWN)
            if seed and chance.random() < 0.6
        ]
        self.plan.sort()

    def nexus(self, *arguments, text="", check=True):
        """Repeats a command that fails: the masters may be electing a leader."""
        for _ in range(10 if check else 1):
            done = subprocess.run(
                [NEXUS, *arguments],
                input=text,
                capture_output=True,
                text=True,
                timeout=PATIENCE_S,
                env={**os.environ, "NEXUS_DIR": str(self.cluster)},
            )
            if not done.returncode or not check:
                return done.stdout
            time.sleep(1)
        raise AssertionError(f"nexus {' '.join(arguments)}: {done.stdout}{done.stderr}")

    def show(self):
        return json.loads(self.nexus("job", "show", self.job, "--json"))

    def until(self, what, condition):
        """Waits for a condition, or for the end of the job."""
        began = asked = time.monotonic()
        while not condition():
            assert time.monotonic() < began + PATIENCE_S, f"waited in vain until {what}"
            if time.monotonic() > asked + 1:
                if self.show()["job"]["ended_ms"]:
                    return
                asked = time.monotonic()
            time.sleep(0.05)

    # ---- faults: each one gets a rank, and ends by itself ----------------------------------------------

    def worker_of(self, rank):
        runs = self.show()["tasks"][rank]["runs"]
        return runs[-1]["worker_name"] if runs else f"w{rank + 1}"

    def node(self, name):
        """Returns the process of a node, when the supervisor has started it."""

        def find():
            with suppress(OSError, ValueError):
                pid = int((self.cluster / name / "node.lock").read_text())
                return str(self.cluster).encode() in Path(f"/proc/{pid}/cmdline").read_bytes() and pid

        while not (pid := find()):
            time.sleep(0.1)
        return pid

    def processes(self, worker="", rank=r"\d"):
        pattern = rf"NEXUS_TASK_FILE={re.escape(str(self.cluster))}/{worker or 'w.'}/tasks/{self.job}\.{rank}/".encode()
        for folder in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if re.search(pattern, (folder / "environ").read_bytes()):
                    yield int(folder.name)

    def pause(self, pids):
        for pid in pids:
            send(pid, signal.SIGSTOP)
        time.sleep(self.chance.uniform(0.2, 2))
        for pid in pids:
            send(pid, signal.SIGCONT)

    def kill_rank(self, rank):
        for pid in self.processes(rank=rank):
            send(pid, signal.SIGKILL)

    def pause_rank(self, rank):
        self.pause(list(self.processes(rank=rank)))

    def pause_worker(self, rank):
        self.pause([self.node(self.worker_of(rank))])

    def kill_worker(self, rank):
        send(self.node(self.worker_of(rank)), signal.SIGKILL)

    def lose_disk(self, rank):
        """The worker keeps only its key and its configuration, so that it returns."""
        worker = self.worker_of(rank)
        node = self.node(worker)
        for pid in (node, *self.processes(worker)):
            send(pid, signal.SIGSTOP)
        for folder in ("tasks", "memory", "origins", "chunks", "partial", "aggregators"):
            shutil.rmtree(self.cluster / worker / folder, ignore_errors=True)
        for pid in (node, *self.processes(worker)):
            send(pid, signal.SIGKILL)

    def kill_leader(self, _):
        while not (leader := json.loads(self.nexus("status", "--json"))["leader"]):
            time.sleep(0.2)
        send(self.node(leader), signal.SIGKILL)

    def restart_worker(self, rank):
        self.nexus("worker", "restart", self.worker_of(rank), check=False)  # it may be down

    def new_keys(self, rank):
        self.nexus("worker", "rotate", self.worker_of(rank), "--timeout", "10s", check=False)

    def drain(self, rank):
        worker = self.worker_of(rank)
        self.nexus("worker", "drain", worker)
        self.until(f"{worker} is empty", lambda: not list(self.processes(worker)))
        time.sleep(self.chance.uniform(0, 3))
        self.nexus("worker", "undrain", worker)

    def preempt(self, _):
        spec = {"name": "urgent", "command": ["true"], "gang": {"min": 4}, "resources": {"cpu": 1}, "priority": 1}
        urgent = json.loads(self.nexus("job", "submit", "-", "--json", text=json.dumps(spec)))["id"]
        self.nexus(
            "job", "watch", urgent, "--timeout", "20s", check=False
        )  # a job that is about to end may keep its place

    # ---- the run ---------------------------------------------------------------------------------------

    def submit(self):
        script = Path(__file__).absolute().with_name("staged_training.py")
        arguments = [self.folder, self.kind, self.form, self.tester, BALLAST if SLOW_CLUSTER else 0]
        on_loopback = {"shards": 1, "codec": "none", "exact": self.kind != "elastic"}
        aggregation = {"shards": 4} if SLOW_CLUSTER else on_loopback
        spec = {
            "name": self.kind,
            "command": [PYTHON, str(script), *map(str, arguments)],
            "gang": {"min": 2, "max": RANKS, "elastic": True} if self.kind == "elastic" else {"min": RANKS},
            "resources": {"cpu": 1},
            "preemptible": True,
            "restart": {"attempts": 20, "delay": "100ms"},
            "aggregation": aggregation,
            "env": {"OMP_NUM_THREADS": "1", "PYTHONPATH": str(Path(NEXUS).with_name("python"))},
        }
        self.job = json.loads(self.nexus("job", "submit", "-", "--json", text=json.dumps(spec)))["id"]

    def wait_until_alone(self):
        self.until(
            "the other ranks have ended", lambda: sum(task["phase"] == "running" for task in self.show()["tasks"]) < 2
        )

    def disturb(self):
        stages = sorted({stage for stage, _, _ in self.plan})
        for stage in stages:
            (self.folder / f"hold-{stage}").touch()
        self.submit()
        for stage in stages:
            self.until(f"stage {stage}", lambda stage=stage: not stage or (self.folder / f"reached-{stage}").exists())
            # Without finish(), the other ranks of a fixed job wait for the one that tests.
            may_be_alone = stage == SHUTS_DOWN or stage == TESTS and (self.form != "lines" or self.kind == "elastic")
            if may_be_alone and self.chance.random() < 0.7:
                self.wait_until_alone()
            for _, fault, rank in (one for one in self.plan if one[0] == stage):
                time.sleep(self.chance.uniform(0, 0.5 if 0 < stage < FINISHES else 3))
                with open(self.folder / "log", "a") as log:
                    log.write(f"{time.strftime('%F %T')} FAULT in stage {stage}: {fault} {rank}\n")
                getattr(self, fault)(rank)
            (self.folder / f"hold-{stage}").unlink()
        self.until("the job has ended", lambda: False)

    def check(self, calm):
        """Returns the bits of the model. calm: those without faults."""
        shown, log = self.show(), (self.folder / "log").read_text()
        assert shown["job"]["phase"] == "succeeded", f"the job has not succeeded: {shown['job']['message']}"
        results = [
            (self.folder / f"result-{task['rank']}").read_text().split()
            for task in shown["tasks"]
            if task["phase"] == "succeeded"
        ]
        assert len({bits for bits, _ in results}) == 1, f"the ranks have different models: {results}"
        bits, loss = results[0]
        assert float(loss) < LOSS_MAX, f"the loss is {loss}"
        is_gentle = all(fault in GENTLE or stage >= TESTS for stage, fault, _ in self.plan)
        if calm and (self.kind == "ddp" or self.kind == "fixed" and is_gentle):
            assert bits == calm, f"the bits are {bits}, and {calm} without faults"
        missing = EPOCHS * SAMPLES - len(set((self.folder / "trained").read_text().split()))
        told = BATCH * sum(map(int, re.findall(r"lacks up to (\d+) batches", log)))
        assert self.kind != "fixed" or missing <= told, f"{missing} samples were not trained, and the log admits {told}"
        self.until_tidy()
        return bits

    def until_tidy(self):
        deadline = time.monotonic() + 120
        while left := [
            *self.cluster.glob("w?/tasks/*/.nexus-group"),
            *self.cluster.glob(f"w?/tasks/*/state-{self.job}"),
        ]:
            assert time.monotonic() < deadline, f"states are left: {left}"
            time.sleep(0.2)

    def explain(self):
        print(self.nexus("job", "show", self.job, check=False), (self.folder / "log").read_text(), sep="\n")
        for task in self.show()["tasks"]:
            for attempt in range(task["attempt"] + 1):
                print(f"--- rank {task['rank']}, attempt {attempt}")
                print(
                    self.nexus(
                        "job", "logs", self.job, "--rank", str(task["rank"]), "--attempt", str(attempt), check=False
                    )[-2000:],
                    end="",
                )

    def start_cluster(self):
        if not SLOW_CLUSTER:
            self.nexus(
                "up",
                "--dir",
                str(self.cluster),
                "--port",
                "0",
                "--detach",
                "--masters",
                "3",
                "--workers",
                "4",
                "--sites",
                "1",
                "--cpu",
                "1",
            )

    def stop_cluster(self):
        for _ in range(2):  # the second one kills tasks that don't stop
            if SLOW_CLUSTER:
                self.nexus("job", "cancel", self.job, check=False)
            else:
                self.nexus("down", "--dir", str(self.cluster), check=False)

    def run(self, calm=None):
        """Returns the bits of the model, or None after a failure."""
        self.folder.mkdir()
        (self.folder / "log").touch()
        self.start_cluster()
        try:
            self.disturb()
            return self.check(calm)
        except AssertionError as error:
            self.explain()
            print(f"FAILED: {error}")
            return None
        finally:
            self.stop_cluster()
            shutil.rmtree(self.folder, ignore_errors=True)


def main():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    first, count, kinds = int(sys.argv[4]), int(sys.argv[5]), sys.argv[6:]
    calm, failed = {"elastic": None}, 0
    if SLOW_CLUSTER:  # the script names a lossy codec, so a fault may change the bits
        calm["fixed"] = None
    for seed in range(first, first + count):
        kind = kinds[seed % len(kinds)]
        if kind not in calm:
            calm[kind] = Run(kind, 0).run() or sys.exit(f"{kind} fails without faults")
        run, began = Run(kind, seed), time.monotonic()
        passed = run.run(calm[kind])
        failed += not passed
        print(
            f"FAULT_KINDS={kind} FAULT_SEED={seed} FAULT_RUNS=1: {'passed' if passed else 'FAILED'} in "
            f"{time.monotonic() - began:.0f} s; {run.form}; {', '.join(' '.join(map(str, one)) for one in run.plan)}",
            flush=True,
        )
    sys.exit(f"{failed} of {count} runs have failed" if failed else 0)


main()
