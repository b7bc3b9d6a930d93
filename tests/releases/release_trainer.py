#!/usr/bin/python3
"""A rank of a fixed or an elastic DiLoCo job. It uses only what each release with nexus.torch has.

    release_trainer.py SAMPLES PAUSE_SECONDS HURRY_FILE [OPTION=VALUE]...

A batch is one sample, and training it raises that sample's count. With outer_lr=1 and outer_momentum=0, a count is 1 in a fixed
job of two ranks. The weight depends on the order of the samples and on both momenta. A pause follows each step, until the file exists.
It is long after a third of the samples, so that the job outlasts a slow test.
Without the file, the rank also does not train the sample $HOLD_SAMPLE or a later one.
With $BULK, the model has so many more weights. They stay equal to each other, so they take no room in an archive.
"""

import ast
import hashlib
import math
import os
import re
import sys
import time
from pathlib import Path

import torch

import nexus.torch

samples, pause, hurry = int(sys.argv[1]), float(sys.argv[2]), Path(sys.argv[3])
options = {
    name: ast.literal_eval(value) if value[0].isdigit() else value
    for name, value in (one.split("=") for one in sys.argv[4:])
}

torch.set_num_threads(1)
model = torch.nn.ParameterDict(
    {"counts": torch.nn.Parameter(torch.zeros(samples)), "weight": torch.nn.Parameter(torch.ones(1))}
)
counts, weight = model["counts"], model["weight"]
optimizer = torch.optim.SGD([{"params": [counts], "lr": 2}, {"params": [weight], "momentum": 0.9}], lr=0.001)
if "BULK" in os.environ:
    model["bulk"] = torch.nn.Parameter(torch.ones(int(os.environ["BULK"])))
    optimizer.add_param_group({"params": [model["bulk"]], "momentum": 0.9})
loader = torch.utils.data.DataLoader(range(samples))
nexus.torch.diloco(model, optimizer, loader, **options)
library = re.search(r"libnexus\.so\.(\d+\.\d+\.\d+)", Path("/proc/self/maps").read_text())
print(f"process {os.getpid()} package {nexus.__version__} library {library and library[1]}", flush=True)

for batch in loader:
    sample = batch.item()
    print(f"sample {sample} counted {counts.count_nonzero()} weight {weight.item():.4f}", flush=True)
    while sample >= int(os.environ.get("HOLD_SAMPLE", samples)) and not hurry.exists():
        time.sleep(0.1)
    optimizer.zero_grad()
    ((weight - 2 - math.sin(sample)).square().sum() - counts[sample]).backward()
    if "bulk" in model:
        model["bulk"].grad = weight.grad.repeat(len(model["bulk"]))
    optimizer.step()
    if not hurry.exists():
        time.sleep(pause if sample < samples // 3 else 4)
print(f"end counted {counts.count_nonzero()} from {counts.min():.2f} to {counts.max():.2f} weight {weight.item():.4f}")
if "bulk" in model:
    print(f"end bulk from {model['bulk'].min():.4f} to {model['bulk'].max():.4f}")
print("hash", hashlib.sha256(repr([counts.tolist(), weight.tolist()]).encode()).hexdigest())
