"""The model of a real training is taken from the cluster, and loaded without Nexus as docs/use/models.md shows."""

import os
import random
import re
import signal
import subprocess
import time
from pathlib import Path

import pytest
import torch
from conftest import NEXUS
from torch import nn

import nexus.torch

pytestmark = pytest.mark.nightly
load_file = pytest.importorskip("safetensors.torch").load_file
ROOT = Path(__file__).parents[2]
HUB = Path(
    os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "nexus/programs/hub"
)  # before a fixture replaces the folder for caches
TEXT = "Nexus keeps the model of a training, so that nothing is lost."


def take(cluster, job, path, *options):
    cluster.nexus("job", "model", job, str(path), *options)
    return load_file(path)


def fine_tune(source, is_lora):
    import peft
    import transformers

    model, tokenizer = (
        transformers.AutoModelForCausalLM.from_pretrained(source).float(),
        transformers.AutoTokenizer.from_pretrained(source),
    )
    if is_lora:
        model = peft.get_peft_model(model, peft.LoraConfig(r=8, task_type="CAUSAL_LM"))
    sample = tokenizer(TEXT)["input_ids"]
    trainer = transformers.Trainer(
        model,
        train_dataset=[{"input_ids": sample, "labels": sample}] * 8,
        args=transformers.TrainingArguments(
            "out",
            max_steps=10_000,
            per_device_train_batch_size=1,
            learning_rate=5e-3 if is_lora else 1e-4,
            logging_steps=4,
            save_strategy="no",
            report_to=[],
            disable_tqdm=True,
            use_cpu=True,
        ),
    )
    nexus.torch.diloco(trainer, every=4)
    trainer.train()


@pytest.mark.parametrize("is_lora", [True, False])
def test_the_manual_leads_from_a_running_job_to_from_pretrained(cluster, tmp_path, monkeypatch, is_lora):
    transformers = pytest.importorskip("transformers")
    name = "distilbert--distilgpt2" if is_lora else "EleutherAI--pythia-14m"
    if not (weights := next(HUB.glob(f"models--{name}/snapshots/*/model.safetensors"), None)):
        pytest.skip("tests/programs/fetch has not got the pretrained models")
    source = str(weights.parent)
    job = cluster.submit(fine_tune, source, is_lora, ranks=2 if is_lora else 1)
    began = time.monotonic()
    while cluster.logs(job, 0).count("grad_norm") < 4:
        assert time.monotonic() < began + 400 and cluster.phase(job) != "failed", cluster.logs(job, 0)
        time.sleep(1)
    monkeypatch.chdir(tmp_path)
    cluster.nexus("job", "model", job, "tuned/", "--fresh")
    cluster.nexus("job", "stop", job)
    tensors = take(cluster, job, "model.safetensors")
    assert all("lora_" in name for name in tensors) == is_lora == Path("tuned/adapter_config.json").exists()

    (code,) = re.findall(r"```python\n(from transformers.*?)```", (ROOT / "docs/use/models.md").read_text(), re.DOTALL)
    exec(code, found := {})  # noqa: S102
    sample = transformers.AutoTokenizer.from_pretrained("tuned")(TEXT, return_tensors="pt")["input_ids"]
    models = transformers.AutoModelForCausalLM.from_pretrained(source), found["generate"].model
    before, after = (one.eval()(sample, labels=sample).loss for one in models)
    assert after < before - 1
    cluster.wait(job)


class Sum(nn.Module):
    def __init__(self):
        super().__init__()
        self.a, self.b, self.c = (nn.Parameter(torch.zeros(3 << 20)) for _ in range(3))  # three fragments

    def forward(self, _):
        return self.a.sum() + self.b.sum() + self.c.sum()


def count(is_synchronous):
    """Each step adds 1 to all weights, and each exchange is a plain mean. So a whole model has one value."""
    model = Sum()
    optimizer, loader = torch.optim.SGD(model.parameters(), 1, maximize=True), torch.utils.data.DataLoader(range(6000))
    if is_synchronous:
        model = nexus.torch.DistributedDataParallel(model, optimizer, loader)
    else:
        nexus.torch.diloco(model, optimizer, loader, every=4, outer_lr=1, outer_momentum=0, codec="none")
    for number, _ in enumerate(loader):
        optimizer.zero_grad()
        model(None).backward()
        optimizer.step()
        print("step", number)
        time.sleep(0.1)


def list_chunks(tensors, kind):
    """Returns the value of each chunk, with a row for each fragment."""
    chunks = torch.stack(list(tensors.values())).view(len(tensors), -1, 1 << 16)
    assert bool((chunks.diff() == 0).all())
    values = chunks[:, :, 0].clone()
    assert kind == "elastic" or len(values.unique()) == 1, values
    return values


def expect_three_cycles(taken, final):
    """An elastic job merges each chunk by itself, and its model may come from three cycles.

    A rank that is killed during a push leaves its steps in some chunks only, and these stay ahead for good. So this
    compares the chunks that are equal in the final model.
    """
    for values, last in zip(taken, final):
        assert len(last.unique()) <= 2**4, last  # four victims take a rank with them
        for one in last.unique():
            assert len(values[last == one].unique()) <= 3, (values, last)


def kill_node(cluster, name):
    for folder in Path("/proc").glob("[0-9]*"):
        try:
            if f"{cluster}/{name}/".encode() in (line := (folder / "cmdline").read_bytes()) and b".yaml" in line:
                os.kill(int(folder.name), signal.SIGKILL)
                return
        except OSError:  # it has ended
            continue


@pytest.mark.parametrize("kind", ["fixed", "synchronous", "elastic"])
def test_a_model_that_is_taken_during_failures_is_whole(cluster, tmp_path, kind):
    gang = {"min": 1, "max": 2, "elastic": True} if kind == "elastic" else {"min": 2}
    job, dice = (
        cluster.submit(count, kind == "synchronous", gang=gang, restart={"attempts": 20, "delay": "100ms"}),
        random.Random(kind),
    )
    cluster.wait_for(job, 0, "step 9")
    values = []
    for victim in dice.sample([0, 1, "w1", "w2", "leader"], 5):
        taking = subprocess.Popen(
            [NEXUS, "job", "model", job, tmp_path / "model", "--fresh", "--timeout", "200s", "--dir", cluster]
        )
        time.sleep(dice.uniform(0, 1))
        if victim == "leader":
            victim = re.search(r"^\W*(m\d)\b.*\bleader\b", cluster.nexus("status"), re.MULTILINE)[1]
        cluster.kill(job, victim) if isinstance(victim, int) else kill_node(cluster, victim)
        assert taking.wait(240) == 0, cluster.logs(job, 0)
        tensors = load_file(tmp_path / "model")
        assert list(tensors) == ["a", "b", "c"]
        values.append(list_chunks(tensors, kind))
    cluster.nexus("job", "stop", job)
    assert cluster.wait(job) == "cancelled"
    final = list_chunks(take(cluster, job, tmp_path / "model"), kind)
    for taken in values:
        expect_three_cycles(taken, final)
    assert 0 < values[0].max() < final.min()
