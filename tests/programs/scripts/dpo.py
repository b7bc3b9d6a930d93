"""TRL's DPOTrainer, with a reference model and accumulated gradients."""

import sys

import nexus.torch
import torch
from datasets import load_dataset
from trl import DPOConfig, DPOTrainer

name, data, rate, epochs = sys.argv[1:]
trainer = DPOTrainer(
    model=name,
    args=DPOConfig(
        "out",
        learning_rate=float(rate),
        num_train_epochs=int(epochs),
        per_device_train_batch_size=4,
        gradient_accumulation_steps=2,
        save_strategy="epoch",
        save_only_model=True,
        use_cpu=not torch.cuda.is_available(),
        bf16=False,
    ),
    train_dataset=load_dataset("json", data_files=data, split="train"),
)
nexus.torch.diloco(trainer)
trainer.train()
trainer.save_model()
