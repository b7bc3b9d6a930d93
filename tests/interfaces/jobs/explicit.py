"""A replica of two processes learns the weights 2 and -3 in the explicit loop, and counts its steps in named state."""

import torch

import nexus.torch

torch.set_num_threads(1)
torch.manual_seed(0)
torch.distributed.init_process_group("gloo")
inputs = torch.randn(64, 2)
data = torch.utils.data.TensorDataset(inputs, inputs @ torch.tensor([[2.0], [-3.0]]))
model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(2, 1, bias=False))
optimizer = torch.optim.SGD(model.parameters(), lr=0.2)

run = nexus.torch.DiLoCo(model, optimizer, state={"steps": 0})
batches = run.batches(torch.utils.data.DataLoader(data, batch_size=4))
with run:
    for _ in run.epochs(5):
        for x, y in batches:
            optimizer.zero_grad()
            torch.nn.functional.mse_loss(model(x), y).backward()
            optimizer.step()
            run.state["steps"] += 1
            run.step()
if run.process == 0:
    print(
        "processes",
        run.processes,
        "steps",
        run.state["steps"],
        "progress",
        run.progress,
        "weights",
        *(f"{weight:.1f}" for weight in model.module.weight[0].tolist()),
    )
