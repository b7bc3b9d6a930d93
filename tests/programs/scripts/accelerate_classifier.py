"""A text classifier with a new head, in a loop with Accelerate."""

import sys

import nexus.torch
import torch
from accelerate import Accelerator
from datasets import load_dataset
from torch.utils.data import DataLoader
from transformers import AutoModelForSequenceClassification, AutoTokenizer, DataCollatorWithPadding, get_scheduler

name, data, rate, epochs = sys.argv[1:]
accelerator = Accelerator(cpu=not torch.cuda.is_available())
tokenizer = AutoTokenizer.from_pretrained(name)
with accelerator.main_process_first():
    texts = load_dataset("json", data_files=data, split="train")
    texts = texts.map(lambda rows: tokenizer(rows["text"]), batched=True, remove_columns=["text"])
loader = DataLoader(texts, 8, shuffle=True, collate_fn=DataCollatorWithPadding(tokenizer))
model = AutoModelForSequenceClassification.from_pretrained(name, num_labels=2)
optimizer = torch.optim.AdamW(model.parameters(), lr=float(rate), fused=True)
model, optimizer, loader = accelerator.prepare(model, optimizer, loader)
nexus.torch.diloco(model, optimizer, loader)
scheduler = get_scheduler("linear", optimizer, num_warmup_steps=0, num_training_steps=int(epochs) * len(loader))

for _ in range(int(epochs)):
    model.train()
    for batch in loader:
        accelerator.backward(model(**batch).loss)
        optimizer.step()
        scheduler.step()
        optimizer.zero_grad()
    accelerator.wait_for_everyone()
    accelerator.unwrap_model(model).save_pretrained(
        "out", is_main_process=accelerator.is_main_process, save_function=accelerator.save
    )
accelerator.end_training()
