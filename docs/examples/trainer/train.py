"""Trains a small GPT-2 on text with Hugging Face's Trainer. Two lines are for Nexus."""

import argparse
from pathlib import Path
from pydoc_data.topics import topics

import torch
from transformers import ByT5Tokenizer, GPT2Config, GPT2LMHeadModel, Trainer, TrainingArguments, set_seed

import nexus.torch  # 1

CONTEXT = 64  # bytes

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--text", type=Path, help="a text file; default: the language reference that comes with Python")
parser.add_argument("--steps", type=int, default=2400, help="of all ranks together")
options = parser.parse_args()

text = options.text.read_text(encoding="utf-8-sig") if options.text else "".join(dict.fromkeys(topics.values()))
tokenizer = ByT5Tokenizer(extra_ids=0)  # one token for each byte, so nothing is downloaded
tokens = torch.tensor(list(text.encode())) + tokenizer.offset
samples = [{"input_ids": row, "labels": row} for row in tokens.split(CONTEXT)[:-1]]
held_out = max(len(samples) // 50, 1)

set_seed(1)
model = GPT2LMHeadModel(
    GPT2Config(
        vocab_size=len(tokenizer),
        n_positions=CONTEXT,
        n_embd=64,
        n_layer=2,
        n_head=4,
        resid_pdrop=0,
        embd_pdrop=0,
        attn_pdrop=0,
        bos_token_id=tokenizer.eos_token_id,
        eos_token_id=tokenizer.eos_token_id,
    )
)
arguments = TrainingArguments(
    "checkpoints",
    max_steps=options.steps,
    per_device_train_batch_size=16,
    per_device_eval_batch_size=64,
    learning_rate=3e-3,
    warmup_steps=80,
    logging_steps=80,
    eval_strategy="steps",
    eval_steps=400,
    save_steps=800,
    save_total_limit=2,
    disable_tqdm=True,
    dataloader_pin_memory=False,
)
trainer = Trainer(
    model, arguments, train_dataset=samples[held_out:], eval_dataset=samples[:held_out], processing_class=tokenizer
)
nexus.torch.diloco(trainer)  # 2
trainer.train()
if trainer.is_world_process_zero():
    trainer.save_model("model")
