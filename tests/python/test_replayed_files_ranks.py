"""The wiring of test_replayed_files.py: a real rank is killed twice, and ends with the files of one machine."""

import os
import signal
from pathlib import Path

import pytest
import torch
from torch.utils.data import DataLoader

import nexus.torch

EPOCHS = 8


def train():
    attempt = int(os.environ["NEXUS_ATTEMPT"])
    with open("log.csv", "w") as table:
        print("epoch", file=table)
        model = torch.nn.Linear(2, 1)
        optimizer = torch.optim.SGD(model.parameters(), 0.01)
        loader = DataLoader(torch.arange(32.0).view(16, 2), 2)
        run = nexus.torch.diloco(model, optimizer, loader, every=4)
        for epoch in range(EPOCHS):
            for number, batch in enumerate(loader):
                if (attempt, epoch, number) == (0, 5, 2):
                    os.kill(os.getpid(), signal.SIGKILL)
                optimizer.zero_grad()
                model(batch).mean().backward()
                optimizer.step()
            print(epoch, file=table, flush=True)
            with open("replaying.txt", "a") as file:
                print(run.replaying, file=file)
            Path(f"epoch-{epoch}.txt").write_text(str(run.replaying))
            if epoch >= 3:
                os.remove(f"epoch-{epoch - 3}.txt")
            if (attempt, epoch) == (1, 1):
                os.kill(os.getpid(), signal.SIGKILL)
    print("result", *Path("log.csv").read_text().split(), *Path("replaying.txt").read_text().split())
    print("files", *(f"{path}:{path.read_text()}" for path in sorted(Path().glob("epoch-*"))))


@pytest.mark.parametrize("is_elastic", [False, pytest.param(True, marks=pytest.mark.nightly)])
def test_a_restarted_rank_has_one_row_for_each_epoch(cluster, is_elastic):
    job = cluster.submit(
        train, gang={"min": 1, "max": 1, "elastic": is_elastic}, restart={"attempts": 5, "delay": "100ms"}
    )
    phase, log = cluster.wait(job, 300), cluster.nexus("job", "logs", job)
    assert phase == "succeeded", log
    assert f"result epoch 0 1 2 3 4 5 6 7{' False' * EPOCHS}\n" in log, log
    assert "files epoch-5.txt:False epoch-6.txt:False epoch-7.txt:False\n" in log, log
