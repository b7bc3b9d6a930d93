"""A language model that FSDP2 shards among the processes. It needs torchrun, also for one process."""

import json
import os
import sys

import nexus.torch
import torch
import torch.distributed as dist
from torch.distributed.checkpoint.state_dict import StateDictOptions, get_model_state_dict
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import fully_shard
from torch.utils.data import DataLoader, DistributedSampler
from transformers import AutoModelForCausalLM, AutoTokenizer

name, data, rate, epochs = sys.argv[1:]
device = "cuda" if torch.cuda.is_available() else "cpu"
dist.init_process_group("nccl" if device == "cuda" else "gloo")
mesh = init_device_mesh(device, (dist.get_world_size(),))
model, tokenizer = AutoModelForCausalLM.from_pretrained(name).train(), AutoTokenizer.from_pretrained(name)
for layer in [module for module in model.modules() if type(module).__name__ in model._no_split_modules]:
    fully_shard(layer, mesh=mesh)
fully_shard(model, mesh=mesh)

tokenizer.pad_token = tokenizer.eos_token
with open(data) as file:
    texts = [json.loads(line)["text"] for line in file]
sampler = DistributedSampler(texts)
loader = DataLoader(
    texts, 8, sampler=sampler, collate_fn=lambda rows: dict(tokenizer(rows, padding=True, return_tensors="pt"))
)
optimizer = torch.optim.AdamW(model.parameters(), lr=float(rate))
nexus.torch.diloco(model, optimizer, loader)
scheduler = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, int(epochs) * len(loader))

for epoch in range(int(epochs)):
    sampler.set_epoch(epoch)
    for batch in loader:
        ids, mask = batch["input_ids"].to(device), batch["attention_mask"].to(device)
        model(input_ids=ids, attention_mask=mask, labels=ids.masked_fill(mask == 0, -100)).loss.backward()
        torch.nn.utils.clip_grad_norm_(model.parameters(), 1.0)
        optimizer.step()
        scheduler.step()
        optimizer.zero_grad()
    state = get_model_state_dict(model, options=StateDictOptions(full_state_dict=True, cpu_offload=True))
    if dist.get_rank() == 0:
        os.makedirs("out", exist_ok=True)
        torch.save(state, "out/model.pt")
dist.destroy_process_group()
