"""A training with a trainer that release ff1c2ee2 has begun goes on. This file imports only what both releases have."""

import hashlib
import os
import re
import sys
import time

import pytest
import torch
from conftest import QUICK_START, build_release
from torch.optim.lr_scheduler import CosineAnnealingLR, StepLR

import nexus.torch

pytestmark = pytest.mark.nightly

INPUTS = torch.randn(256, 8, generator=torch.Generator().manual_seed(0))
SAMPLES = [{"x": x, "labels": x[:1] - x[1:2]} for x in INPUTS]
# The default outer step differs between the releases. With these options, both must give the same bits.
OPTIONS = {"every": 4, "outer_lr": 0.8, "outer_momentum": 0.5}


class Model(torch.nn.Module):
    def __init__(self):
        super().__init__()
        torch.manual_seed(0)
        self.net = torch.nn.Sequential(
            torch.nn.Linear(8, 16), torch.nn.Tanh(), torch.nn.Dropout(0.1), torch.nn.Linear(16, 1)
        )
        self.batches = 0

    def forward(self, x, labels):
        self.batches += 1
        if "release-" in nexus.__file__:
            time.sleep(0.1)  # a rank spends only a share of its time on snapshots
            if self.batches == 45 and "CALM" not in os.environ:
                os.kill(os.getpid(), 9)
        return {"loss": (self.net(x) - labels).square().mean()}

    def show(self, steps, optimizer):
        bits = hashlib.sha256(str([one.tolist() for one in self.parameters()]).encode()).hexdigest()[:12]
        print("final", steps, f"{optimizer.param_groups[0]['lr']:.6f}", bits)


def hugging_face():
    import transformers

    arguments = transformers.TrainingArguments(
        "trainer",
        per_device_train_batch_size=4,
        num_train_epochs=2,
        learning_rate=0.02,
        save_strategy="no",
        disable_tqdm=True,
        use_cpu=True,
    )
    trainer = transformers.Trainer(Model(), arguments, train_dataset=SAMPLES)
    nexus.torch.diloco(trainer, **OPTIONS)
    trainer.train()
    trainer.model.show(trainer.state.global_step, trainer.optimizer)


def lightning():
    import lightning

    class Module(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.model = Model()

        def training_step(self, batch, number):
            return self.model(**batch)

        def configure_optimizers(self):
            optimizer = torch.optim.AdamW(self.parameters(), 0.02)
            return [optimizer], [
                StepLR(optimizer, 1, 0.8),
                {"scheduler": CosineAnnealingLR(optimizer, 200), "interval": "step"},
            ]

    module, trainer = Module(), lightning.Trainer(max_epochs=2, accelerator="cpu", barebones=True)
    nexus.torch.diloco(trainer, **OPTIONS)
    trainer.fit(module, torch.utils.data.DataLoader(SAMPLES, 4, shuffle=True))
    module.model.show(trainer.global_step, trainer.optimizers[0])


@pytest.mark.parametrize("is_elastic", [False, True])
@pytest.mark.parametrize("function", [hugging_face, lightning])
def test_the_next_attempt_continues_with_this_release(cluster, function, is_elastic):
    pytest.importorskip("transformers" if function is hugging_face else "lightning")
    old, gang = build_release("ff1c2ee2"), {"min": 1, "max": 1, "elastic": True} if is_elastic else {"min": 2}
    choose = f'[ "$NEXUS_ATTEMPT" != 0 ] || export PYTHONPATH="{old}/python:$PYTHONPATH" NEXUS_BUILD="{old}"; exec "$@"'
    command = [
        "sh",
        "-c",
        choose,
        "sh",
        sys.executable,
        "-c",
        f"{QUICK_START}; import {__name__}; {__name__}.{function.__name__}()",
    ]
    calm, *_ = cluster.run(
        function, ranks=gang["min"], gang=gang, command=command, env={"CALM": "1"}
    )  # it keeps its order of the data
    upgraded = cluster.run(
        function, ranks=gang["min"], gang=gang, command=command, restart={"attempts": 1, "delay": "100ms"}
    )
    pattern = r"^final \d+ \S+" if is_elastic else "^final .*"  # only a fixed job promises the same bits
    for text in upgraded:
        assert re.search(r"(continues at step|joins after) [1-9]", text) and "may differ" not in text, text
        assert re.findall(pattern, text, re.MULTILINE) == re.findall(pattern, calm, re.MULTILINE) != [], text
