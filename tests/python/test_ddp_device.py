"""DistributedDataParallel with tensors on the device "cuda". That is a test double, not a GPU: see device.py."""
# ruff: noqa: F811 - the fixtures are imported

import os
import signal
import threading
import time
from pathlib import Path

import torch
from device import device_cluster, standin_path  # noqa: F401
from torch import nn

import nexus.torch


def train(folder):
    """Rank 1 begins its last step only after rank 0 has handled a signal in its own."""
    import standin

    rank, handled = nexus.join().rank, Path(folder, "handled")
    torch.set_default_device("cuda")
    model = nn.Sequential(*(nn.BatchNorm1d(4) for _ in range(6)), nn.Linear(4, 1))
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    net = nexus.torch.DistributedDataParallel(model)
    for last in (False, False, True):
        loss = net(torch.arange(8.0).view(2, 4) + rank).sum()
        if last and not rank:
            signal.signal(signal.SIGUSR1, lambda *_: handled.touch())
            threading.Timer(1, os.kill, (os.getpid(), signal.SIGUSR1)).start()
        end = time.monotonic() + 60
        while last and rank and not handled.exists():
            assert time.monotonic() < end, "rank 0 handles no signal while it waits"
            time.sleep(0.05)
        standin.waits.clear()
        loss.backward()
        assert standin.waits["copies"] < 6, "the host waits for each buffer"
        optimizer.step()
    expected = (torch.arange(4.0) + 2.5) * (1 - 0.9**3)
    assert torch.allclose(model[0].running_mean.cpu(), expected.cpu())


def test_a_default_device_buffers_and_signals(device_cluster, tmp_path):
    device_cluster.run(train, str(tmp_path))
