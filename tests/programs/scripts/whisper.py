"""Whisper with Seq2SeqTrainer, on a stream that shuffles itself."""

import sys

import nexus.torch
import torch
from datasets import load_dataset
from transformers import (
    AutoFeatureExtractor,
    AutoTokenizer,
    Seq2SeqTrainer,
    Seq2SeqTrainingArguments,
    WhisperForConditionalGeneration,
)

name, data, rate, steps = sys.argv[1:]
extractor, tokenizer = AutoFeatureExtractor.from_pretrained(name), AutoTokenizer.from_pretrained(name)


def prepare(row):
    return {
        "input_features": extractor(row["audio"], sampling_rate=16000).input_features[0],
        "labels": tokenizer(row["sentence"]).input_ids,
    }


def collate(rows):
    batch = extractor.pad([{"input_features": row["input_features"]} for row in rows], return_tensors="pt")
    labels = tokenizer.pad([{"input_ids": row["labels"]} for row in rows], return_tensors="pt")
    return {**batch, "labels": labels.input_ids.masked_fill(labels.attention_mask == 0, -100)}


speech = load_dataset("json", data_files=data, split="train", streaming=True)
trainer = Seq2SeqTrainer(
    model=WhisperForConditionalGeneration.from_pretrained(name),
    args=Seq2SeqTrainingArguments(
        "out",
        learning_rate=float(rate),
        max_steps=int(steps),
        warmup_steps=0.1,
        save_steps=0.25,
        save_only_model=True,
        use_cpu=not torch.cuda.is_available(),
    ),
    train_dataset=speech.shuffle(seed=0, buffer_size=50).map(prepare, remove_columns=["audio", "sentence"]),
    data_collator=collate,
)
nexus.torch.diloco(trainer)
trainer.train()
trainer.save_model()
