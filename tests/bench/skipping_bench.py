"""skipping_bench - what a skipped step costs beside a computed one

One process computes every fourth step of a small Llama, as one of four ranks does.
It uses a GPU if there is one.
Run it with a Python that has PyTorch 2, transformers and nexus. Its arguments are kinds of steps.
"""

import statistics
import subprocess
import sys
import time
from types import SimpleNamespace

import torch
import transformers
from nexus.torch.auto.clock import Clock
from nexus.torch.auto.discovered_state import DiscoveredState
from torch.nn import functional
from torch.optim import swa_utils

KINDS = ("loss inside", "loss outside", "scaler", "average")
STEPS, RANKS = 41, 4
DEVICE = "cuda" if torch.cuda.is_available() else "cpu"
WORDS, LAYERS, BATCH = (49152, 30, (16, 1024)) if DEVICE == "cuda" else (2048, 2, (2, 128))


def measure(kind):
    sizes = {"hidden_size": 576, "intermediate_size": 1536, "num_attention_heads": 9, "num_key_value_heads": 3}
    config = transformers.LlamaConfig(vocab_size=WORDS, num_hidden_layers=LAYERS, use_cache=False, **sizes)
    model = transformers.LlamaForCausalLM(config).to(DEVICE)
    optimizer = torch.optim.AdamW(model.parameters(), 1e-4)
    scheduler = torch.optim.lr_scheduler.CosineAnnealingLR(optimizer, STEPS)
    scaler = torch.amp.GradScaler(DEVICE, init_scale=128, enabled=kind == "scaler")
    average = kind == "average" and swa_utils.AveragedModel(model, multi_avg_fn=swa_utils.get_ema_multi_avg_fn())
    clock = Clock(DiscoveredState([optimizer], []), SimpleNamespace(before_step=lambda *_: True, after_step=max))
    clock.watch_steps()
    clock.skipper.install()
    seconds = {False: [], True: []}
    for step in range(STEPS):
        began, is_skipped = time.perf_counter(), step % RANKS > 0
        tokens = (clock.repeat() if is_skipped else clock.give(torch.randint(WORDS, BATCH))).to(DEVICE)
        with torch.autocast(DEVICE, torch.float16 if kind == "scaler" else torch.bfloat16, enabled=DEVICE == "cuda"):
            if kind == "loss outside":
                loss = functional.cross_entropy(model(tokens).logits.flatten(0, 1), tokens.flatten())
            else:
                loss = model(tokens, labels=tokens).loss
        scaler.scale(loss).backward()
        scaler.unscale_(optimizer)
        torch.nn.utils.clip_grad_norm_(model.parameters(), 1.0)
        scaler.step(optimizer)
        scaler.update()
        scheduler.step()
        optimizer.zero_grad()
        if average:
            average.update_parameters(model)
        loss.item()
        clock.end_batch()
        seconds[is_skipped].append(time.perf_counter() - began)
    computed, skipped = (statistics.median(seconds[is_skipped]) for is_skipped in (False, True))
    print(f"{kind:13} computed {1000 * computed:6.1f} ms, skipped {1000 * skipped:5.2f} ms ({skipped / computed:.1%})")


if len(sys.argv) == 2:
    measure(sys.argv[1])
else:
    for one in sys.argv[1:] or KINDS:  # each gets its own process, because the clock patches PyTorch
        subprocess.run([sys.executable, __file__, one], check=True)
