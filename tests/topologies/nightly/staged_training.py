"""The training of random_faults.py. Arguments: a folder that all ranks share, the kind, the form, the rank that tests
the final model, and the number of further parameters. It notes each stage that it reaches in the folder, and waits
before a stage that is held."""

import atexit
import hashlib
import logging
import os
import sys
import time
from pathlib import Path

folder, kind, form, tester = Path(sys.argv[1]), sys.argv[2], sys.argv[3], int(sys.argv[4])
rank, attempt = int(os.environ["NEXUS_RANK"]), int(os.environ["NEXUS_ATTEMPT"])
ballast = int(sys.argv[5])
EPOCHS = 4


def hold(stage):
    while (folder / f"hold-{stage}").exists():
        time.sleep(0.05)


def reach(stage):
    """Faults of a stage come while the ranks go on, up to the next one."""
    hold(stage - 1)
    (folder / f"reached-{stage}").touch()


def shut_down():
    if rank == tester and (folder / f"result-{rank}").exists():
        reach(EPOCHS + 3)
        hold(EPOCHS + 3)


atexit.register(shut_down)  # it runs after the handlers of Nexus

import torch

import nexus.torch

logging.basicConfig(handlers=[logging.FileHandler(folder / "log")], format=f"%(asctime)s {rank}.{attempt} %(message)s")
torch.manual_seed(0)
inputs = torch.randn(288, 8)
targets = inputs.sum(1, keepdim=True)
loader = torch.utils.data.DataLoader(
    torch.utils.data.TensorDataset(torch.arange(288), inputs, targets), 4, shuffle=True
)
net = model = torch.nn.Linear(8, 1)
if ballast:
    model.ballast = torch.nn.Parameter(torch.randn(ballast))
options = {"every": 12, "codec": "int4"} if ballast else {"every": 5}
optimizer = torch.optim.SGD(model.parameters(), 0.05, momentum=0.5)


def train(epoch, numbers, x, y):
    optimizer.zero_grad()
    torch.nn.functional.mse_loss(net(x), y).backward()
    if ballast:
        model.ballast.grad = model.ballast.detach() * (x.mean() / 100)
    optimizer.step()
    if run.is_void:
        return
    if not run.replaying:
        with open(folder / "trained", "a") as file:
            file.write("".join(f"{epoch}:{number}\n" for number in numbers.tolist()))
    time.sleep(0.25 if ballast else 0.02)  # an epoch lasts for several exchanges


if form == "explicit":
    with nexus.torch.DiLoCo(model, optimizer, **options) as run:
        for epoch in run.epochs(EPOCHS):
            reach(epoch + 1)
            for batch in run.batches(loader):
                train(epoch, *batch)
                run.step()
        reach(EPOCHS + 1)
else:
    if kind == "ddp":
        run = net = nexus.torch.DistributedDataParallel(model, optimizer, loader)
    else:
        run = nexus.torch.diloco(model, optimizer, loader, **options)
    for epoch in range(EPOCHS):
        reach(epoch + 1)
        for batch in loader:
            train(epoch, *batch)
    reach(EPOCHS + 1)
    if form == "finish":
        run.finish()

if rank == tester:
    reach(EPOCHS + 2)
    hold(EPOCHS + 2)
bits = hashlib.sha256(b"".join(one.detach().numpy().tobytes() for one in model.parameters())).hexdigest()[:12]
(folder / f"result-{rank}.new").write_text(f"{bits} {torch.nn.functional.mse_loss(model(inputs), targets).item()}")
(folder / f"result-{rank}.new").replace(folder / f"result-{rank}")
