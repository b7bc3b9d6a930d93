"""The commands of docs/tutorial.md run as printed, in three shells, and say what the page shows.

Only the master's address and the token are replaced. The workers also get the folder with the pretrained model, because tests have
no network.
"""

import json
import os
import re
import runpy
import shutil
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path
from statistics import median

import pytest
from conftest import BUILD, NEXUS

pytestmark = pytest.mark.nightly
DOCS = Path(__file__).parents[2] / "docs"
HUB = Path(
    os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "nexus/programs/hub"
)  # before a fixture replaces the folder for caches
PAGE = (DOCS / "tutorial.md").read_text()


def wait(condition, seconds=600):
    began = time.monotonic()
    while not (result := condition()):
        assert time.monotonic() < began + seconds, f"waited in vain for line {condition.__code__.co_firstlineno}"
        time.sleep(1)
    return result


def shape(text):
    """Leaves out what differs between two runs: numbers outside the model's JSON, the widths of columns, and the worker of each rank."""
    text = re.sub(r'(?<!"count": )\d[\d.e-]*(ms|s|m\d+s)?', "N", text)
    return re.sub(r" +", " ", re.sub(r"worker [abc]\b", "worker W", text))


class Terminal:
    def __init__(self, folder, name, env):
        self.path, self.count = folder / f"terminal-{name}", 0
        with self.path.open("w") as screen:
            self.shell = subprocess.Popen(
                ["bash"],
                stdin=subprocess.PIPE,
                stdout=screen,
                stderr=screen,
                text=True,
                cwd=folder,
                env=env,
                start_new_session=True,
            )

    def type(self, command):
        """Returns the place on the screen where the output of the command begins."""
        begin, self.count = len(self.path.read_text()), self.count + 1
        print(f'{command}\necho "[command {self.count} has ended with $?]"', file=self.shell.stdin, flush=True)
        status = wait(lambda: re.search(rf"\[command {self.count} has ended with (\d+)]", self.path.read_text()))
        assert status[1] == "0", f"{command}: {self.path.read_text()[begin:]}"
        return begin

    def close(self):
        self.shell.stdin.close()
        self.shell.wait()
        try:
            os.killpg(self.shell.pid, signal.SIGKILL)
        except ProcessLookupError:
            pass


class Reader:
    """Types the blocks of the page, one after the other."""

    def __init__(self, folder):
        self.env = {
            **{name: value for name, value in os.environ.items() if not name.startswith(("XDG_", "NEXUS_", "HF_"))},
            "HOME": str(folder / "home"),
            "PATH": f"{BUILD}:{Path(sys.executable).parent}:{os.defpath}",
            "NO_COLOR": "1",
            "HF_HUB_CACHE": str(HUB),
            "HF_HUB_OFFLINE": "1",
            "PIP_NO_INDEX": "1",
        }
        (folder / "home").mkdir()
        shutil.copytree(DOCS / "examples/lora", folder / "docs/examples/lora")
        with socket.create_server(("", 0)) as free:
            page = re.sub(r"a\.example\.org(:7443)?", f"localhost:{free.getsockname()[1]}", PAGE)
        self.blocks = re.findall(r"^```console\n(.*?)^```$", page, re.MULTILINE | re.DOTALL)
        self.terminals = {name: Terminal(folder, name, self.env) for name in "abc"}

    def follow(self, topic):
        """Types the next block, which must contain the topic. Each line of output that it shows must come, up to a "..."."""
        block = self.blocks.pop(0)
        assert topic in block
        for name, command, shown in re.findall(r"^([abc])\$ (.*)\n((?:(?![abc]\$ ).*\n)*)", block, re.MULTILINE):
            if "TOKEN" in command:
                token = re.search(r"nexus-join-\S+", self.terminals["a"].path.read_text())[0]
                command = command.replace("TOKEN", f"{token} --share {HUB}")
            terminal = self.terminals[name]
            begin = terminal.type(command)
            if command.endswith("&") and shown:
                wait(lambda: "nexus-join-" in self.terminals["a"].path.read_text(), 60)
            said = terminal.path.read_text()[begin:]
            print(f"{name}$ {command}\n{said}")
            for line in shown.splitlines():
                assert shape(line.partition("...")[0]).strip() in shape(said), f"{command}: the page shows {line!r}"

    def nexus(self, *arguments):
        return subprocess.run([NEXUS, *arguments], env=self.env, capture_output=True, text=True).stdout

    def has_trained(self, job, rank):
        return "'loss'" in self.nexus("job", "logs", job, "--rank", str(rank))

    def losses(self, job):
        points = json.loads(self.nexus("job", "metrics", job, "--name", "loss", "--all", "--json"))["points"]
        return {point["step"]: point["value"] for point in points}


@pytest.fixture
def reader(tmp_path):
    pytest.importorskip("peft")
    if not any(HUB.glob("models--distilbert--distilgpt2/snapshots/*/model.safetensors")):
        pytest.skip("tests/programs/fetch has not got the pretrained models")
    reader = Reader(tmp_path)
    yield reader
    for terminal in reader.terminals.values():
        terminal.close()


def test_the_tutorial(reader):
    reader.follow("ask.py distilbert")
    reader.follow("nexus master")
    reader.follow("--name b")
    wait(lambda: len(re.findall(r"active +yes", reader.nexus("worker", "list"))) == 2)
    reader.follow("worker list")

    reader.follow("job submit")
    wait(lambda: reader.nexus("job", "logs", "train-1", "--tail", "1").count("'loss'") == 2)
    reader.follow("--tail 1")
    reader.follow("--name c")
    wait(lambda: reader.has_trained("train-1", 2))
    reader.follow("rank 2 joins")

    reader.follow("kill -9")
    at_loss = max(reader.losses("train-1"))
    wait(lambda: re.search(r"left +worker b", reader.nexus("job", "show", "train-1")))
    reader.follow("job show")
    wait(lambda: max(reader.losses("train-1")) > max(at_loss + 40, 200))
    losses = reader.losses("train-1")
    # Dropout gives a rare batch a loss far above 1, also without Nexus.
    assert losses[min(losses)] > 3 and median(value for step, value in losses.items() if step > max(losses) - 20) < 0.1

    reader.follow("job model")
    reader.follow("ask.py early")
    reader.follow("job resume")
    at_stop = max(reader.losses("train-1"))
    wait(lambda: reader.has_trained("train-2", 0) and max(reader.losses("train-2")) > at_stop + 20)
    reader.follow("continues from the checkpoint")
    assert median(value for step, value in reader.losses("train-2").items() if step > at_stop) < 0.1

    reader.follow("ask.py tuned")
    reader.follow("jobs -p")
    for terminal in reader.terminals.values():
        terminal.type("wait")
    assert not reader.blocks


def test_the_orders_of_the_page_are_not_in_the_training_data():
    class Text:
        """A tokenizer whose tokens are whole texts."""

        eos_token = ""

        def encode(self, text):
            return [text]

    pytest.importorskip("peft")
    script = runpy.run_path(str(DOCS / "examples/lora/train.py"))
    script["set_seed"](0)
    orders = {sample["input_ids"][0] for sample in script["make_samples"](Text())}
    asked = set(re.findall(r'ask\.py \S+ "(.*)"', PAGE))
    assert len(asked) == 2 and len(orders) > 3000 and not asked & orders
