"""Teaches DistilGPT2 to turn an order into JSON, with LoRA. Two lines are for Nexus."""

import json
import random
from collections.abc import Iterator
from typing import Any

import torch
from peft import LoraConfig, get_peft_model
from transformers import (
    AutoModelForCausalLM,
    AutoTokenizer,
    DataCollatorForSeq2Seq,
    Trainer,
    TrainingArguments,
    set_seed,
)

import nexus.torch  # 1

BASE = "distilbert/distilgpt2"
LORA = LoraConfig(
    r=8, lora_alpha=32, target_modules=["c_attn", "c_proj", "c_fc"], fan_in_fan_out=True, task_type="CAUSAL_LM"
)

NAMES = """Ann Ben Carl Dora Emma Fred Grace Hans Ivan Julia Ken Laura Mark Nina Omar Paul Rosa Sam Tina Victor Wendy Alice
    David Elena Frank Helen Jack Kate Leo Maria Noah Oscar Peter Ruth Sarah Tom""".split()
ITEMS = """apples books cups chairs lamps pens shirts boxes plates spoons towels candles tickets cables bottles hats keys maps
    nails onions pillows ropes shoes stamps tables tires toys watches eggs bags bricks coats drums forks gloves knives""".split()
COUNTS = "two three four five six seven eight nine".split()
ORDERS = [
    "{name} wants {count} {item}.",
    "Please send {count} {item} to {name}.",
    "We owe {name} {count} {item}.",
    "Pack {count} {item} for {name}.",
]


def make_samples(tokenizer: Any) -> Iterator[dict[str, list[int]]]:
    for _ in range(4000):
        name, item, count = random.choice(NAMES), random.choice(ITEMS), random.randrange(len(COUNTS))
        order = tokenizer.encode(random.choice(ORDERS).format(name=name, count=COUNTS[count], item=item))
        answer = tokenizer.encode(
            " " + json.dumps({"to": name, "item": item, "count": count + 2}) + tokenizer.eos_token
        )
        yield {
            "input_ids": order + answer,
            "labels": [-100] * len(order) + answer,
        }  # only the answer counts for the loss


def main() -> None:
    set_seed(0)  # all ranks must make the same data
    tokenizer = AutoTokenizer.from_pretrained(BASE, pad_token="<|endoftext|>")
    samples = list(make_samples(tokenizer))
    model = get_peft_model(AutoModelForCausalLM.from_pretrained(BASE), LORA)
    arguments = TrainingArguments(
        "out",
        num_train_epochs=30,
        per_device_train_batch_size=4,
        learning_rate=5e-4,
        warmup_steps=10,
        logging_steps=10,
        save_strategy="no",
        disable_tqdm=True,
        dataloader_pin_memory=torch.cuda.is_available(),
    )
    trainer = Trainer(model, arguments, train_dataset=samples, data_collator=DataCollatorForSeq2Seq(tokenizer))
    nexus.torch.diloco(trainer)  # 2
    trainer.train()


if __name__ == "__main__":
    main()
