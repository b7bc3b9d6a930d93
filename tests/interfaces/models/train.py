"""Each of the 4 batches of an epoch adds RATE to the weight. The bias is frozen, and a copy has the mean of all weights."""

import os

import torch

import nexus.torch

torch.set_num_threads(1)
model = torch.nn.Linear(1, 1)
torch.nn.init.zeros_(model.weight)
torch.nn.init.constant_(model.bias, 7).requires_grad_(False)
ema = torch.optim.swa_utils.AveragedModel(model)
optimizer = torch.optim.SGD([model.weight], lr=float(os.environ["RATE"]))
loader = torch.utils.data.DataLoader(torch.ones(4, 1))

with nexus.torch.DiLoCo(model, optimizer, every=2, outer_lr=1, outer_momentum=0, state={"ema": ema}) as run:
    for _ in run.epochs(int(os.environ["EPOCHS"])):
        for x in run.batches(loader):
            optimizer.zero_grad()
            (-model(x)).sum().backward()
            optimizer.step()
            ema.update_parameters(model)
            run.step()
        run.merge(may_lag=True)
print("weight", model.weight.item())
