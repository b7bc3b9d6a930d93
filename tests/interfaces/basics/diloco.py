"""Two ranks learn the weights 2 and -3 with the two lines of DiLoCo."""

import torch

import nexus.torch

torch.set_num_threads(1)
torch.manual_seed(0)
inputs = torch.randn(64, 2)
data = torch.utils.data.TensorDataset(inputs, inputs @ torch.tensor([[2.0], [-3.0]]))
loader = torch.utils.data.DataLoader(data, batch_size=4)
model = torch.nn.Linear(2, 1, bias=False)
optimizer = torch.optim.SGD(model.parameters(), lr=0.2)
nexus.torch.diloco(model, optimizer, loader)

for _ in range(5):
    for x, y in loader:
        optimizer.zero_grad()
        torch.nn.functional.mse_loss(model(x), y).backward()
        optimizer.step()
print("batches", len(loader), "weights", *(f"{weight:.1f}" for weight in model.weight[0].tolist()))
