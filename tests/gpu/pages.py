"""Types the commands of the README and the tutorial. A friend is a worker on this machine with a home of its own."""

import json
import os
import re
import shutil
import socket
import statistics
import subprocess
import sys
from pathlib import Path

import psutil
from checks import TOP, Failed, Skipped
from cluster import HAS_GPU, Alone, kill_descendants, nexus, run, use_first_gpu, wait_until, without_warnings

DEVICE = "cuda" if HAS_GPU else "cpu"
MODEL = Path(sys.prefix).parent / "model"
FIRST = TOP / "docs/examples/first/train.py"


class Page:
    """The lines of a page's blocks of commands. The cluster gets free ports, and without a GPU one core."""

    def __init__(self, name):
        use_first_gpu()
        shutil.copytree(TOP / "docs", "docs")
        self.text, self.job = (TOP / name).read_text(), ""
        self._lines = "".join(re.findall(r"^```sh\n(.*?)^```$", self.text, re.MULTILINE | re.DOTALL)).splitlines()

    def skip(self, *texts):
        for text in texts:
            line = self._lines.pop(0)
            assert text in line, f"expected a command with {text}, but the page has: {line}"
        return line

    def follow(self, text, options=""):
        """Runs the next line, which must contain the text. Returns its output."""
        line = self.skip(text).replace("train-2", self.job).removeprefix("job=$(").removesuffix(")")
        line = line.replace("nexus up", "nexus up --port 0" + ("" if HAS_GPU else " --masters 1 --workers 1 --cpu 1"))
        line = line if HAS_GPU else line.replace("--gpus 1", "--cpu 1")
        if "m1.example.org" in line:
            with socket.create_server(("", 0)) as free:
                line = line.replace("m1.example.org", f"127.0.0.1:{free.getsockname()[1]}")
        print("$", line, options)
        output = run("bash", "-c", f"{line} {options}", env={**os.environ, "job": self.job})
        print(re.sub(r"nexus-join-\S+", "...", output))
        if text == "job submit":
            self.job = output.split()[0]
        return output

    def read_log(self, rank):
        return nexus("job", "logs", self.job, "--rank", rank, check=False)


class Friend:
    def __init__(self, name, line, *options):
        if not shutil.which("curl"):
            raise Skipped("the machine lacks curl")
        self.name, self.home = name, Path(f"home-{name}").absolute()
        self.home.mkdir()
        options += "--name", name, "--dir", f"friends/{name}", *(() if HAS_GPU else ("--cpu", "1.5"))
        variables = {key: value for key, value in os.environ.items() if not key.startswith(("NEXUS_", "XDG_"))}
        with Path(f"{name}.log").open("w") as log:
            self._shell = subprocess.Popen(
                ["bash", "-c", f'{line.strip()} "$@"; exit', "bash", *options],
                env={**variables, "HOME": str(self.home), "no_proxy": "127.0.0.1"},
                stdout=log,
                stderr=log,
            )
        wait_until(f"{name} has joined", self._has_joined)

    def _has_joined(self):
        if self._shell.poll() is not None:
            raise Failed(f"the line has ended: {Path(f'{self.name}.log').read_text()[-300:]}")
        return re.search(rf"^{self.name} .* active ", nexus("worker", "list"), re.MULTILINE)

    def switch_off(self, job):
        psutil.Process(self._shell.pid).suspend()
        kill_descendants(self._shell.pid)
        has_left = lambda: re.search(f"left +worker {self.name}", nexus("job", "show", job))
        wait_until(f"{self.name} has left the job", has_left, job)


def _find_accuracy(log):
    return int(re.search(r"accuracy (\d+)%", log)[1])


def _measure_first_model(path):
    """Returns the accuracy of the downloaded weights, in percent."""
    import safetensors.torch
    import torch

    model = torch.nn.Sequential(torch.nn.Linear(2, 32), torch.nn.ReLU(), torch.nn.Linear(32, 2))
    model.load_state_dict(safetensors.torch.load_file(path))
    points = torch.randn(4096, 2, generator=torch.Generator().manual_seed(0))
    return round(100 * (model(points).argmax(1) == (points.norm(dim=1) < 1.2)).float().mean().item())


def _judge_first_model(alone):
    wanted, found = _find_accuracy(alone.wait()), _measure_first_model("model.safetensors")
    if found < wanted - 3:
        raise Failed(f"the accuracy is {found} %, and {wanted} % without Nexus")
    return f"accuracy alone {wanted} %, job {found} %"


def check_readme(_):
    page, alone = Page("README.md"), Alone(FIRST)
    page.follow("nexus up")
    with without_warnings():
        page.follow("job submit", "--gpus 1" if HAS_GPU else "")
        page.job = "train-1"
        page.follow("job model")
    if f"training on {DEVICE}" not in page.read_log(0):
        raise Failed(f"the script has not trained on {DEVICE}")
    return f"{_judge_first_model(alone)}; no node has warned"


def _check_isolation(friend):
    diary = friend.home / "diary.txt"
    diary.write_text("private")
    spec = {
        "name": "curious",
        "command": ["sh", "-c", f"cat '{diary}' || echo hidden"],
        "resources": {"cpu": 0.1},
        "constraints": {"labels": {"owner": "friend"}},
    }
    job = nexus("job", "submit", "-", text=json.dumps(spec)).strip()
    nexus("job", "watch", job)
    if "hidden" not in (log := nexus("job", "logs", job)) or "private" in log:
        raise Failed("a job reads the friend's files")


def _count_batches(job, rank):
    """Returns the batches that a rank has merged, from the table of shares."""
    row = re.search(rf"^ +{rank} +\S+ +[\d.]+ % +([\d,]+)", nexus("job", "show", job), re.MULTILINE)
    return int(row[1].replace(",", "")) if row else 0


def check_friend(_):
    page, alone = Page("README.md"), Alone(FIRST)
    page.follow("nexus up")
    page.skip("job submit", "job model")
    page.follow("job submit")
    friend = Friend("ann", page.follow("nexus invite"), "--labels", "owner=friend")
    wait_until("the friend trains", lambda: _count_batches(page.job, 1) > 200, page.job)
    if f"training on {DEVICE}" not in page.read_log(1):
        raise Failed(f"the friend has not trained on {DEVICE}")
    _check_isolation(friend)
    friend.switch_off(page.job)
    steps = _count_batches(page.job, 0)
    wait_until("the owner trains on", lambda: _count_batches(page.job, 0) > steps + 200, page.job)
    page.follow("job show")
    page.follow("job stop")
    nexus("job", "watch", page.job, check=False)
    nexus("job", "model", page.job, "model.safetensors")
    return f"{_judge_first_model(alone)}; the friend's files are hidden"


def _read_losses(log):
    return [float(loss) for loss in re.findall(r"'loss': '?([\d.e-]+)", log)]


def check_tutorial(_):
    """The model is a small one from the archive. The job trains until it is as good as 300 steps without Nexus."""
    page = Page("docs/tutorial.md")
    alone = Alone(TOP / "docs/examples/lora/train.py", "--model", MODEL)
    page.follow("nexus up")
    page.follow("job submit", f"-- --model '{MODEL}'")
    wait_until("the owner trains", lambda: _read_losses(page.read_log(0)), page.job)
    page.follow("job logs")
    line = page.follow("nexus invite")
    friends = [Friend(name, line, "--share", str(MODEL)) for name in ("ann", "bob")]
    wait_until("the friends train", lambda: all(_read_losses(page.read_log(rank)) for rank in (1, 2)), page.job)
    page.follow("job top")
    friends[1].switch_off(page.job)
    page.follow("job show")

    read_alone = lambda: _read_losses(alone.log.read_text())[:30]
    wait_until("the script trains without Nexus", lambda: len(read_alone()) == 30 or alone.process.poll() is not None)
    if len(read_alone()) < 30:
        alone.wait()
    alone.process.kill()
    wanted, count = statistics.mean(read_alone()[-3:]), len(_read_losses(page.read_log(0)))
    find_loss = lambda: statistics.mean(_read_losses(page.read_log(0))[count:][-3:] or [wanted + 1])
    wait_until(f"the loss is below {wanted:.3f} and 0.05", lambda: find_loss() <= min(wanted, 0.05), page.job)
    loss = find_loss()
    page.follow("job model")
    page.follow("job stop")
    page.follow("pip install")
    answer = page.follow("ask.py").strip()
    if f"\n{answer}\n" not in page.text:
        raise Failed(f"the model answers: {answer}")
    return f"loss alone {wanted:.3f}, job {loss:.3f}; the answer is the page's"
