"""Adds the adapter of `nexus job model` to the pretrained model: merge.py ADAPTER FOLDER. It needs no Nexus."""

import sys

from peft import LoraConfig, get_peft_model
from safetensors.torch import load_file
from transformers import AutoModelForCausalLM, AutoTokenizer

# As in train.py.
BASE = "distilbert/distilgpt2"
LORA = LoraConfig(r=8, lora_alpha=32, target_modules=["c_attn", "c_proj", "c_fc"], fan_in_fan_out=True, task_type="CAUSAL_LM")

adapter, folder = sys.argv[1:]
model = get_peft_model(AutoModelForCausalLM.from_pretrained(BASE), LORA)
if model.load_state_dict(load_file(adapter), strict=False).unexpected_keys:
    sys.exit(f"{adapter} is not an adapter for this model")
model.merge_and_unload().save_pretrained(folder)
AutoTokenizer.from_pretrained(BASE).save_pretrained(folder)
