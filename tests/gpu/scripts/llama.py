"""Times the steps of a Llama on random tokens: llama.py MODEL STEPS [SECONDS].

Ranks share the GPU, so only rank 0 trains there. Another one sleeps for SECONDS in a step, and changes one tensor.
"""

import os
import sys
import time

import nexus.torch
import torch
import transformers

#: Vocabulary, width, inner width, layers, heads, heads for keys, sequences in a batch.
SHAPES = {"tiny": (512, 64, 128, 2, 4, 4, 1), "135m": (49152, 576, 1536, 30, 9, 3, 16)}
FIRST_STEPS = 4  # They are slower.

vocabulary, width, inner, layers, heads, key_heads, batch = SHAPES[sys.argv[1]]
trains = os.environ.get("NEXUS_RANK", "0") == "0"
device = "cuda" if trains and torch.cuda.is_available() else "cpu"
torch.manual_seed(0)
config = transformers.LlamaConfig(
    vocab_size=vocabulary,
    hidden_size=width,
    intermediate_size=inner,
    num_hidden_layers=layers,
    num_attention_heads=heads,
    num_key_value_heads=key_heads,
    tie_word_embeddings=True,
    use_cache=False,
)
model = transformers.LlamaForCausalLM(config).to(device)
optimizer = torch.optim.AdamW(model.parameters(), 1e-4, fused=True)
tokens = torch.randint(vocabulary, (int(sys.argv[2]) * batch, 1024))
loader = torch.utils.data.DataLoader(tokens, batch, shuffle=True, pin_memory=device == "cuda")

called, ends = time.time(), []
run = nexus.torch.diloco(model, optimizer, loader)
scheduler = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, len(loader))
for x in loader:
    if trains:
        x = x.to(device, non_blocking=True)
        with torch.autocast(device, torch.bfloat16, enabled=device == "cuda"):
            loss = model(x, labels=x).loss
        loss.backward()
        loss.item()
    elif not run.is_void:
        time.sleep(float(sys.argv[3]))
        model.model.norm.weight.grad = torch.randn(width)
    optimizer.step()
    scheduler.step()
    optimizer.zero_grad()
    if not run.is_void:
        ends.append(time.time())
if trains:
    print("RESULT", (ends[-1] - ends[FIRST_STEPS - 1]) / (len(ends) - FIRST_STEPS), called)
