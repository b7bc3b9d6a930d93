"""Makes the models and the data of the programs. All of it follows from fixed seeds."""

import itertools
import json
import os
import random
from pathlib import Path

CACHE = Path(os.environ.get("USER_CACHE_HOME") or os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "nexus", "programs")
PRETRAINED = {
    "language": "distilbert/distilgpt2",
    "translator": "google-t5/t5-small",
    "encoder": "sentence-transformers/all-MiniLM-L6-v2",
    "whisper": "openai/whisper-tiny",
    "resnet": "timm/resnet18.a1_in1k",
    "unet": "google/ddpm-cifar10-32",
}

COLOURS = "red blue green yellow black white orange purple".split()
ANIMALS = "cat dog horse elephant fox rabbit crocodile ox".split()
VERBS = "sees likes follows hears finds calls meets helps".split()
THINGS = "cup key table umbrella box garden mountain pen".split()
WORDS = ["<pad>", "<eos>", "<unk>", "the", "a", ".", *COLOURS, *ANIMALS, *VERBS, *THINGS]


# ---- models ----

def download(kind, **options):
    from huggingface_hub import snapshot_download
    return snapshot_download(PRETRAINED[kind], cache_dir=CACHE / "hub", allow_patterns=["*.json", "*.safetensors", "*.txt", "*.model"],
                             **options)


def fetch():
    for kind in PRETRAINED:
        print(download(kind))


def make_pretrained(kind, folder):
    source = download(kind, local_files_only=True)
    if kind != "whisper":
        return folder.symlink_to(source)
    # A window of 1 s instead of 30 makes a step affordable on a processor.
    import transformers as hf
    model = hf.WhisperForConditionalGeneration.from_pretrained(source)
    positions = model.model.encoder.embed_positions.weight
    positions.data, model.config.max_source_positions = positions.data[:50].clone(), 50
    for part in model, hf.WhisperFeatureExtractor(chunk_length=1), hf.AutoTokenizer.from_pretrained(source):
        part.save_pretrained(folder)


def make_tiny(kind, folder):
    import torch
    torch.manual_seed(0)
    if kind == "resnet":
        import timm
        return timm.models.save_for_hf(timm.create_model("test_resnet"), folder, safe_serialization=True)
    if kind == "unet":
        import diffusers
        return diffusers.UNet2DModel(block_out_channels=[16], down_block_types=["DownBlock2D"], up_block_types=["UpBlock2D"],
                                     layers_per_block=1, norm_num_groups=4, add_attention=False).save_pretrained(folder)
    import tokenizers
    import transformers as hf
    words = tokenizers.Tokenizer(tokenizers.models.WordLevel({word: at for at, word in enumerate(WORDS)}, "<unk>"))
    words.pre_tokenizer = tokenizers.pre_tokenizers.Whitespace()
    hf.PreTrainedTokenizerFast(tokenizer_object=words, pad_token="<pad>", eos_token="<eos>", unk_token="<unk>",
                               model_input_names=["input_ids", "attention_mask"]).save_pretrained(folder)
    tokens = dict(vocab_size=len(WORDS), pad_token_id=0, eos_token_id=1, bos_token_id=1)
    layers = dict(tokens, hidden_size=32, intermediate_size=64, num_hidden_layers=1, num_attention_heads=2)
    if kind == "language":
        model = hf.LlamaForCausalLM(hf.LlamaConfig(**layers, initializer_range=0.1))
    elif kind == "encoder":
        model = hf.BertModel(hf.BertConfig(**layers, initializer_range=0.1))
    elif kind == "translator":
        model = hf.T5ForConditionalGeneration(hf.T5Config(
            **tokens, d_model=32, d_kv=16, d_ff=64, num_layers=1, num_heads=2, decoder_start_token_id=0))
    else:
        hf.WhisperFeatureExtractor(chunk_length=1).save_pretrained(folder)
        model = hf.WhisperForConditionalGeneration(hf.WhisperConfig(
            **tokens, d_model=32, encoder_layers=1, decoder_layers=1, encoder_attention_heads=2, decoder_attention_heads=2,
            encoder_ffn_dim=64, decoder_ffn_dim=64, max_source_positions=50, decoder_start_token_id=1,
            begin_suppress_tokens=None))
    model.save_pretrained(folder)


# ---- data: each function writes so many different samples ----

def draw(count):
    return random.Random(0).sample(list(itertools.product(range(8), repeat=3)), count)


def sentence(colour, animal, verb):
    return f"the {COLOURS[colour]} {ANIMALS[animal]} {VERBS[verb]} a"


def write_rows(path, rows):
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))


def lines(row):
    return lambda path, count: write_rows(path, (row(*one) for one in draw(count)))


texts = lines(lambda c, a, v: {"text": f"{sentence(c, a, v)} {THINGS[v]} ."})
prompts = lines(lambda *one: {"prompt": sentence(*one)})
preferences = lines(lambda c, a, v: {"prompt": sentence(c, a, v), "chosen": f" {THINGS[a % 4]}", "rejected": f" {THINGS[4 + v % 4]}"})
translations = lines(lambda c, a, v: {"source": sentence(c, a, v), "target": f"a {THINGS[a % 2]} ."})
pairs = lines(lambda c, a, v: {"anchor": sentence(c, a, v), "positive": f"a {COLOURS[a]} {THINGS[c]} {VERBS[v]}"})
labelled = lines(lambda c, a, v: {"text": sentence(c, a, v), "label": a % 2})


def book(path, count):
    path.write_text(" ".join(f"{sentence(c, a, v)} {THINGS[v]} ." for c, a, v in draw(count)))


def speech(path, count):
    """The pitch of a tone stands for a word."""
    import numpy
    noise, time = numpy.random.default_rng(0), numpy.arange(800) / 16000
    rows = [{"audio": (numpy.sin(2000 * (1 + at % 4) * time) + noise.normal(0, 0.1, len(time))).round(3).tolist(),
             "sentence": f"a {THINGS[at % 4]} ."} for at in range(count)]
    write_rows(path, rows)


def images(path, count):
    """Each class has its colour."""
    import numpy
    from PIL import Image
    noise = numpy.random.default_rng(0)
    for at in range(count):
        pixels = noise.integers(0, 100, (16, 16, 3), dtype="uint8")
        pixels[:, :, at % 3] += 150
        Path(path, str(at % 3)).mkdir(parents=True, exist_ok=True)
        Image.fromarray(pixels).save(path / str(at % 3) / f"{at}.png")
