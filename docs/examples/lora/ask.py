"""Lets a model continue a text, with Transformers alone: ask.py MODEL TEXT."""

import sys

from transformers import AutoModelForCausalLM, AutoTokenizer

source, text = sys.argv[1:]
tokenizer, model = AutoTokenizer.from_pretrained(source), AutoModelForCausalLM.from_pretrained(source)
line_ends = tokenizer(["\n", "\n\n"]).input_ids
tokens = model.generate(
    **tokenizer(text, return_tensors="pt"),
    max_new_tokens=24,
    bad_words_ids=line_ends,
    pad_token_id=tokenizer.eos_token_id,
)
print(tokenizer.decode(tokens[0], skip_special_tokens=True))
