"""A rank of model_bench: trains as rank.py does, until it is stopped. It prints the time when each round begins."""

from __future__ import annotations

import json
import sys
import time

import torch

import nexus.torch

LAYERS = 30


def main(millions: float, every: int, step_seconds: float, sgd: bool) -> None:
    width = round((millions * 1e6 / LAYERS) ** 0.5)
    model = torch.nn.Sequential(*(torch.nn.Linear(width, width) for _ in range(LAYERS)))
    optimizer = (torch.optim.SGD if sgd else torch.optim.AdamW)(model.parameters(), fused=True)
    for parameter in model.parameters():
        parameter.grad = torch.randn_like(parameter)
    loader = torch.utils.data.DataLoader(range(100_000))
    run = nexus.torch.diloco(model, optimizer, loader, every=every)
    step = 0
    for _ in loader:
        if run.is_void:  # The other rank computes this step.
            optimizer.step()
            continue
        began = time.monotonic()
        if step % every == 0:
            print("round", time.time(), flush=True)
        step += 1
        optimizer.step()
        time.sleep(max(0.0, began + step_seconds - time.monotonic()))


if __name__ == "__main__":
    main(*json.loads(sys.argv[1]))
