"""Trains a small Llama on text with Hugging Face's Trainer. The GPUs of a machine share it with FSDP2, and two lines
join the machines. On one machine it runs without Nexus: torchrun --standalone --nproc-per-node gpu train.py"""

import argparse
from pathlib import Path
from pydoc_data.topics import topics

import torch
from transformers import ByT5Tokenizer, LlamaConfig, LlamaForCausalLM, Trainer, TrainingArguments, set_seed

import nexus.torch  # 1

CONTEXT = 64  # bytes

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--text", type=Path, help="a text file; default: the language reference that comes with Python")
parser.add_argument("--steps", type=int, default=4000, help="of all processes together")
parser.add_argument("--width", type=int, default=256, help="a multiple of 16")
parser.add_argument("--layers", type=int, default=4)
parser.add_argument("--batch", type=int, default=16, help="of each process")
options = parser.parse_args()

text = options.text.read_text(encoding="utf-8-sig") if options.text else "".join(dict.fromkeys(topics.values()))
tokenizer = ByT5Tokenizer(extra_ids=0)  # one token for each byte, so nothing is downloaded
tokens = torch.tensor(list(text.encode())) + tokenizer.offset
samples = [{"input_ids": row, "labels": row} for row in tokens.split(CONTEXT)[:-1]]

set_seed(1)
model = LlamaForCausalLM(
    LlamaConfig(
        vocab_size=len(tokenizer),
        max_position_embeddings=CONTEXT,
        hidden_size=options.width,
        intermediate_size=3 * options.width,
        num_hidden_layers=options.layers,
        num_attention_heads=options.width // 16,
        eos_token_id=tokenizer.eos_token_id,
    )
)
# Accelerate shards only on GPUs. On processors, the processes of a machine use DDP.
devices = {"fsdp": True, "fsdp_config": {"version": 2}} if torch.cuda.is_available() else {"use_cpu": True}
arguments = TrainingArguments(
    "checkpoints",
    max_steps=options.steps,
    per_device_train_batch_size=options.batch,
    learning_rate=0.5 / options.width,
    warmup_steps=options.steps // 20,
    logging_steps=max(options.steps // 20, 1),
    save_strategy="no",
    disable_tqdm=True,
    dataloader_pin_memory=False,
    **devices,
)
trainer = Trainer(model, arguments, train_dataset=samples, processing_class=tokenizer)
nexus.torch.diloco(trainer)  # 2
trainer.train()
trainer.save_model("model")  # all processes gather it, and the first one writes it
