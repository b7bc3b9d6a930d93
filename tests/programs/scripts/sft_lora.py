"""TRL's SFTTrainer with LoRA, on a stream in a fixed order."""

import sys

import nexus.torch
import torch
from datasets import load_dataset
from peft import LoraConfig
from trl import SFTConfig, SFTTrainer

name, data, rate, steps = sys.argv[1:]
has_gpu = torch.cuda.is_available()
trainer = SFTTrainer(
    model=name,
    args=SFTConfig(
        "out", learning_rate=float(rate), max_steps=int(steps), save_steps=0.25, use_cpu=not has_gpu, bf16=has_gpu
    ),
    train_dataset=load_dataset("json", data_files=data, split="train", streaming=True),
    peft_config=LoraConfig(r=16, lora_alpha=32, target_modules="all-linear", task_type="CAUSAL_LM"),
)
nexus.torch.diloco(trainer)
trainer.train()
trainer.save_model()
