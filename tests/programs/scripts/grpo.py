"""TRL's GRPOTrainer. Its sampler repeats each prompt, and the loss compares the answers to it."""

import sys

import nexus.torch
import torch
from datasets import load_dataset
from trl import GRPOConfig, GRPOTrainer


def reward_long_words(completions, **_):
    return [float(sum(len(word) > 5 for word in completion.split())) for completion in completions]


name, data, rate, epochs = sys.argv[1:]
trainer = GRPOTrainer(
    model=name,
    reward_funcs=reward_long_words,
    args=GRPOConfig(
        "out",
        learning_rate=float(rate),
        num_train_epochs=int(epochs),
        per_device_train_batch_size=16,
        num_generations=8,
        max_completion_length=2,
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
