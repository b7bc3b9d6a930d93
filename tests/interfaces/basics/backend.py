"""Two ranks use torch.distributed and PyTorch's own DistributedDataParallel on the backend nexus."""

import torch
import torch.distributed as dist

import nexus.torch  # noqa: F401 (it registers the backend)

torch.set_num_threads(1)
dist.init_process_group("nexus")
rank = dist.get_rank()
total = torch.tensor([rank + 1])
dist.all_reduce(total)
parts = [torch.zeros(1), torch.zeros(1)]
dist.all_gather(parts, torch.tensor([rank + 5.0]))
message = torch.tensor([7 * rank])
if rank == 1:
    dist.send(message, 0)
else:
    dist.recv(message, 1)
model = torch.nn.parallel.DistributedDataParallel(torch.nn.Linear(1, 1, bias=False))
model(torch.tensor([[2.0 * rank + 1]])).sum().backward()
dist.barrier()
print(
    "sum",
    total.item(),
    "gathered",
    torch.cat(parts).tolist(),
    "received",
    message.item(),
    "gradient",
    model.module.weight.grad.item(),
)
dist.destroy_process_group()
