"""Trains a tiny model of Transformers with a frozen tensor and a moving average. The masters keep it with its folder."""

import torch
from transformers import GPT2Config, GPT2LMHeadModel

import nexus.torch

torch.manual_seed(0)
config = GPT2Config(vocab_size=8, n_positions=4, n_embd=4, n_layer=1, n_head=1, bos_token_id=0, eos_token_id=0)
model = GPT2LMHeadModel(config)
model.transformer.wpe.requires_grad_(False)
ema = torch.optim.swa_utils.AveragedModel(model)
optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
loader = torch.utils.data.DataLoader(torch.randint(8, (8, 4)))
nexus.torch.diloco(model, optimizer, loader, every=4, state={"ema": ema})

for tokens in loader:
    optimizer.zero_grad()
    model(tokens, labels=tokens).loss.backward()
    optimizer.step()
    ema.update_parameters(model)
