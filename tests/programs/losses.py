"""Loads what a program has saved, as its library's manual says, and measures the loss on the program's data.

Each function takes the saved folder, or None for the untrained model; the folder of that model; and the data.
"""

import json

import torch
import transformers as hf
from torch.nn import functional


def read_rows(data):
    return [json.loads(line) for line in data.read_text().splitlines()[:64]]


def encode(model, texts):
    tokenizer = hf.AutoTokenizer.from_pretrained(model, padding_side="right")
    tokenizer.pad_token = tokenizer.pad_token or tokenizer.eos_token
    return tokenizer(texts, padding=True, return_tensors="pt")


def as_labels(batch):
    return batch.input_ids.masked_fill(batch.attention_mask == 0, -100)


def load(kind, folder):
    """Transformers only warns of weights that a file lacks."""
    net, report = kind.from_pretrained(folder, output_loading_info=True)
    assert not report["missing_keys"], f"{folder} lacks {report['missing_keys']}"
    return net


def read_images(data):
    from torchvision import datasets, transforms

    images = datasets.ImageFolder(data, transforms.ToTensor())
    return torch.stack([x for x, _ in images]), torch.tensor(images.targets)


def language(saved, model, data):
    net = hf.AutoModelForCausalLM.from_pretrained(model)
    if saved and (saved / "adapter_config.json").exists():
        import peft

        net = peft.PeftModel.from_pretrained(net, saved)
    elif saved:
        net.load_state_dict(torch.load(saved / "model.pt", map_location="cpu"))
    if not data.read_text().startswith("{"):
        tokens = encode(model, [data.read_text()]).input_ids[0].unfold(0, 16, 16)[:64]
        return net(tokens, labels=tokens).loss
    batch = encode(model, [row["text"] for row in read_rows(data)])
    return net(**batch, labels=as_labels(batch)).loss


def preference(saved, model, data):
    """The share of wrong choices, by their probability."""
    net, rows = load(hf.AutoModelForCausalLM, saved or model), read_rows(data)

    def score(column):
        batch = encode(model, [row["prompt"] + row[column] for row in rows])
        logits = net(**batch).logits[:, :-1].transpose(1, 2)
        return -functional.cross_entropy(logits, as_labels(batch)[:, 1:], reduction="none").sum(1)

    return (score("rejected") - score("chosen")).sigmoid().mean()


def reward(saved, model, data):
    """The probability that the next word is short."""
    net, tokenizer = load(hf.AutoModelForCausalLM, saved or model), hf.AutoTokenizer.from_pretrained(model)
    batch = encode(model, [row["prompt"] for row in read_rows(data)])
    logits = net(**batch).logits[range(len(batch.input_ids)), batch.attention_mask.sum(1) - 1]
    is_short = [
        float(len(tokenizer.decode([token], skip_special_tokens=True)) <= 5) for token in range(logits.shape[1])
    ]
    return (logits.softmax(1) @ torch.tensor(is_short)).mean()


def translation(saved, model, data):
    rows = read_rows(data)
    return load(hf.AutoModelForSeq2SeqLM, saved or model)(
        **encode(model, [row["source"] for row in rows]),
        labels=as_labels(encode(model, [row["target"] for row in rows])),
    ).loss


def ranking(saved, model, data):
    from sentence_transformers import SentenceTransformer

    net, rows = SentenceTransformer(str(saved or model)), read_rows(data)
    anchors, positives = (net.encode([row[column] for row in rows]) for column in ("anchor", "positive"))
    return functional.cross_entropy(20 * net.similarity(anchors, positives), torch.arange(len(rows)))


def transcription(saved, model, data):
    rows = read_rows(data)[:16]
    features = hf.AutoFeatureExtractor.from_pretrained(model)(
        [row["audio"] for row in rows], sampling_rate=16000, return_tensors="pt"
    )
    labels = as_labels(encode(model, [row["sentence"] for row in rows]))
    return load(hf.WhisperForConditionalGeneration, saved or model)(features.input_features, labels=labels).loss


def image_classes(saved, model, data):
    import timm

    net, (x, y) = timm.create_model(f"local-dir:{model}", pretrained=True, num_classes=3).eval(), read_images(data)
    if saved and (checkpoint := next(saved.glob("*.ckpt"), None)):
        torch.nn.ModuleDict({"net": net}).load_state_dict(torch.load(checkpoint, map_location="cpu")["state_dict"])
    elif saved:
        net.load_state_dict(torch.load(saved / "model.pt", map_location="cpu"))
    return functional.cross_entropy(net(x), y)


def denoising(saved, model, data):
    import diffusers

    clean = read_images(data)[0][::4] * 2 - 1
    noise, timesteps = torch.randn_like(clean), torch.linspace(0, 999, len(clean)).long()
    noisy = diffusers.DDPMScheduler().add_noise(clean, noise, timesteps)
    return functional.mse_loss(diffusers.UNet2DModel.from_pretrained(saved or model)(noisy, timesteps).sample, noise)


def text_classes(saved, model, data):
    kind, rows = hf.AutoModelForSequenceClassification, read_rows(data)
    net = load(kind, saved) if saved else kind.from_pretrained(model, num_labels=2)
    return net(**encode(model, [row["text"] for row in rows]), labels=torch.tensor([row["label"] for row in rows])).loss
