"""Seq2SeqTrainer of Transformers, with a test in each epoch and the best model at the end."""

import sys

import nexus.torch
import torch
from datasets import load_dataset
from transformers import (
    AutoModelForSeq2SeqLM,
    AutoTokenizer,
    DataCollatorForSeq2Seq,
    Seq2SeqTrainer,
    Seq2SeqTrainingArguments,
)

name, data, rate, epochs = sys.argv[1:]
tokenizer, model = AutoTokenizer.from_pretrained(name), AutoModelForSeq2SeqLM.from_pretrained(name)
pairs = load_dataset("json", data_files=data, split="train").train_test_split(test_size=8, seed=0)
pairs = pairs.map(lambda rows: tokenizer(rows["source"], text_target=rows["target"]), batched=True)
trainer = Seq2SeqTrainer(
    model=model,
    args=Seq2SeqTrainingArguments(
        "out",
        learning_rate=float(rate),
        num_train_epochs=int(epochs),
        weight_decay=0.01,
        eval_strategy="epoch",
        save_strategy="epoch",
        save_only_model=True,
        load_best_model_at_end=True,
        use_cpu=not torch.cuda.is_available(),
    ),
    train_dataset=pairs["train"],
    eval_dataset=pairs["test"],
    processing_class=tokenizer,
    data_collator=DataCollatorForSeq2Seq(tokenizer, model=model),
)
nexus.torch.diloco(trainer)
trainer.train()
trainer.save_model()
