"""nexus.torch with tensors on the device "cuda". That is a test double, not a GPU: see device.py."""
# ruff: noqa: F811 - the fixtures are imported

import pytest
import torch
from device import on_device, standin_path  # noqa: F401


def draw():
    return torch.rand(4, device="cuda").tolist()


def check_the_standin():
    import standin

    values = torch.arange(6.0)
    there = values.to("cuda")
    assert there.is_cuda and torch.equal((there * 2).cpu(), values * 2) and standin.waits["copies"] == 2
    with pytest.raises(RuntimeError, match="on the same device"):
        there + values
    before = torch.get_rng_state()
    assert draw() != draw() and torch.equal(torch.get_rng_state(), before)


def test_the_standin(on_device):
    on_device(check_the_standin)
