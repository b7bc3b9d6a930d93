"""A loop in the style of nanoGPT: no loader, batches from random places, and a rate that the loop computes."""

import math
import os
import sys

import nexus.torch
import torch
from transformers import AutoModelForCausalLM, AutoTokenizer

name, data, rate, steps = sys.argv[1:]
peak, last, block = float(rate), int(steps), 16
is_parallel, process = "RANK" in os.environ, int(os.environ.get("RANK", "0"))
device = f"cuda:{os.environ.get('LOCAL_RANK', '0')}" if torch.cuda.is_available() else "cpu"
if is_parallel:
    torch.distributed.init_process_group("gloo" if device == "cpu" else "nccl")
torch.manual_seed(1337 + process)
with open(data) as file:
    tokens = torch.tensor(AutoTokenizer.from_pretrained(name)(file.read()).input_ids)


def find_rate(step):
    warm = last // 10
    if step < warm:
        return peak * (step + 1) / (warm + 1)
    return peak * (0.55 + 0.45 * math.cos(math.pi * (step - warm) / (last - warm)))


net = AutoModelForCausalLM.from_pretrained(name).to(device).train()
model = torch.nn.parallel.DistributedDataParallel(net) if is_parallel else net
optimizer = torch.optim.AdamW(model.parameters(), betas=(0.9, 0.95), weight_decay=0.1, fused=True)
nexus.torch.diloco(model, optimizer)

step = 0
while step < last:
    for group in optimizer.param_groups:
        group["lr"] = find_rate(step)
    x = torch.stack([tokens[at : at + block] for at in torch.randint(len(tokens) - block, (8,))]).to(device)
    model(x, labels=x).loss.backward()
    torch.nn.utils.clip_grad_norm_(model.parameters(), 1.0)
    optimizer.step()
    optimizer.zero_grad(set_to_none=True)
    step += 1
    if process == 0 and step % (last // 4) == 0:
        os.makedirs("out", exist_ok=True)
        torch.save(net.state_dict(), "out/model.pt")

if is_parallel:
    torch.distributed.destroy_process_group()
