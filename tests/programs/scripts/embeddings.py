"""SentenceTransformerTrainer with negatives from the batch, and the library's own batch sampler."""

import sys

import nexus.torch
import torch
from datasets import load_dataset
from sentence_transformers import SentenceTransformer, SentenceTransformerTrainer, SentenceTransformerTrainingArguments
from sentence_transformers.sentence_transformer.losses import MultipleNegativesRankingLoss

name, data, rate, epochs = sys.argv[1:]
model = SentenceTransformer(name)
trainer = SentenceTransformerTrainer(
    model=model,
    args=SentenceTransformerTrainingArguments(
        "out",
        learning_rate=float(rate),
        num_train_epochs=int(epochs),
        warmup_steps=0.1,
        batch_sampler="no_duplicates",
        save_strategy="epoch",
        save_only_model=True,
        use_cpu=not torch.cuda.is_available(),
    ),
    train_dataset=load_dataset("json", data_files=data, split="train"),
    loss=MultipleNegativesRankingLoss(model),
)
nexus.torch.diloco(trainer)
trainer.train()
model.save_pretrained("out")
