"""The folder of ``nexus job model`` gives the loss that the script had, with the libraries' own ways to load it."""

import re
import subprocess

import pytest
import torch
from conftest import NEXUS
from test_docs import examples

import nexus.torch

pytestmark = pytest.mark.nightly
WORDS = [f"w{number}" for number in range(30)]
ELASTIC = {"min": 1, "max": 2, "elastic": True}


@pytest.fixture(scope="module")
def base(tmp_path_factory):
    pytest.importorskip("peft")
    import tokenizers
    import transformers

    folder = tmp_path_factory.mktemp("base")
    words = tokenizers.Tokenizer(tokenizers.models.WordLevel(dict(zip(WORDS, range(30))), "w0"))
    words.pre_tokenizer = tokenizers.pre_tokenizers.Whitespace()
    transformers.PreTrainedTokenizerFast(tokenizer_object=words, eos_token="w0").save_pretrained(folder)
    config = transformers.GPT2Config(
        vocab_size=30, n_layer=1, n_embd=32, n_head=2, initializer_range=0.2, bos_token_id=0, eos_token_id=0
    )
    transformers.GPT2LMHeadModel(config).save_pretrained(folder)
    return str(folder)


def measure(model):
    ids = torch.arange(64).view(8, 8) * 3 % model.config.vocab_size
    return model.eval()(input_ids=ids, labels=ids).loss.item()


def tune(base, changes, way):
    import peft
    import transformers

    from nexus.torch.core.state.export import contents

    tokenizer = transformers.AutoTokenizer.from_pretrained(base)
    model = transformers.AutoModelForCausalLM.from_pretrained(base)
    if "large" in changes:
        contents.FROZEN_BYTES_MAX = 1000
    if "tokens" in changes:
        tokenizer.add_tokens(["new", "newer"])
        model.resize_token_embeddings(32, mean_resizing=False)
    model.transformer.h[0].mlp.requires_grad_(False)
    lora = peft.LoraConfig(r=4, target_modules=["c_attn", "c_proj"], fan_in_fan_out=True, task_type="CAUSAL_LM")
    if "added" in changes:
        model.add_adapter(lora)
    elif "lora" in changes:
        model = peft.get_peft_model(model, lora)
    ids = torch.arange(256).view(32, 8) * 3 % len(tokenizer)
    if way == "trainer":
        arguments = transformers.TrainingArguments(
            "out",
            num_train_epochs=3,
            per_device_train_batch_size=4,
            learning_rate=0.02,
            save_strategy="no",
            report_to=[],
            use_cpu=True,
        )
        trainer = transformers.Trainer(model, arguments, train_dataset=[{"input_ids": x, "labels": x} for x in ids])
        nexus.torch.diloco(trainer, every=4)
        trainer.train()
        return print(f"loss={measure(model)}")
    optimizer = torch.optim.AdamW([one for one in model.parameters() if one.requires_grad], 0.02)
    loader, net, average = torch.utils.data.DataLoader(ids, 4), model, torch.optim.swa_utils.AveragedModel(model)
    if way == "ddp":
        net = nexus.torch.DistributedDataParallel(model, optimizer, loader)
    else:
        nexus.torch.diloco(model, optimizer, loader, every=4)
    for _ in range(3):
        for batch in loader:
            optimizer.zero_grad()
            net(input_ids=batch, labels=batch).loss.backward()
            optimizer.step()
            average.update_parameters(model)
    return print(f"loss={measure(model)} average={measure(average.module)}")


def read_loss(log, name):
    return pytest.approx(float(re.search(rf"\b{name}=([\d.]+)", log)[1]), abs=1e-4)


def take(cluster, job, folder, *options):
    """Returns the warnings."""
    done = subprocess.run(
        [NEXUS, "job", "model", job, f"{folder}/", *options, "--dir", str(cluster)],
        text=True,
        capture_output=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stderr


@pytest.mark.parametrize(
    ("changes", "way", "gang"),
    [
        ("lora", "trainer", {"min": 2}),
        ("lora tokens", "loop", {"min": 1}),
        ("tokens", "ddp", {"min": 2}),
        ("added", "loop", ELASTIC),
        ("lora tokens large", "trainer", ELASTIC),
    ],
)
def test_the_folder_gives_the_loss_of_the_script(cluster, base, tmp_path, changes, way, gang):
    import peft
    import transformers

    job = cluster.submit(tune, base, changes, way, gang=gang)
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
    said = take(cluster, job, tmp_path / "tuned")
    is_adapter = "tokens" not in changes or "large" in changes
    assert (f"which are those of {base}" in said) == is_adapter != (tmp_path / "tuned/model.safetensors").exists()
    assert len(transformers.AutoTokenizer.from_pretrained(tmp_path / "tuned")) == 30 + 2 * ("tokens" in changes)
    if "large" in changes:
        assert "use PEFT" in said
        model = peft.AutoPeftModelForCausalLM.from_pretrained(tmp_path / "tuned")
    else:
        assert "warning" not in said
        pipeline = transformers.pipeline("text-generation", str(tmp_path / "tuned"))
        assert pipeline("w3 w6", max_new_tokens=2)[0]["generated_text"].startswith("w3 w6")
        model = pipeline.model
    assert measure(model) == read_loss(cluster.logs(job, 0), "loss")
    if way != "trainer":
        rank = int(re.search(r"moving average \w+ of rank (\d)", said)[1])
        take(cluster, job, tmp_path / "average", "--average")
        model = transformers.AutoModelForCausalLM.from_pretrained(tmp_path / "average")
        assert measure(model) == read_loss(cluster.logs(job, rank), "average")


def fit():
    import lightning

    class Line(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.weight = torch.nn.Parameter(torch.zeros(1))

        def training_step(self, *_):
            return -self.weight.sum()

        def configure_optimizers(self):
            return torch.optim.SGD(self.parameters(), 1)

        def on_train_epoch_end(self):
            print("epoch", self.current_epoch)

    trainer = lightning.Trainer(
        max_epochs=10_000,
        callbacks=[lightning.pytorch.callbacks.WeightAveraging()],
        logger=False,
        enable_checkpointing=False,
        enable_progress_bar=False,
    )
    nexus.torch.diloco(trainer, every=4)
    trainer.fit(Line(), torch.utils.data.DataLoader(range(16)))


def test_the_average_of_lightning_is_taken_during_the_training(cluster, tmp_path):
    pytest.importorskip("lightning")
    load_file = pytest.importorskip("safetensors.torch").load_file
    job = cluster.submit(fit, ranks=1)
    cluster.wait_for(job, 0, "epoch 1")
    take(cluster, job, tmp_path / "early", "--fresh", "--average")
    cluster.nexus("job", "stop", job)
    cluster.wait(job)
    assert "--average takes" in take(cluster, job, tmp_path / "last")
    take(cluster, job, tmp_path / "average", "--average")
    last, average = (load_file(tmp_path / name / "model.safetensors")["weight"].item() for name in ("last", "average"))
    assert average == pytest.approx((last + 1) / 2, abs=1)  # each step adds 1


def tune_neox(base):
    import transformers

    model = transformers.AutoModelForCausalLM.from_pretrained(base, dtype=torch.float32)
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    nexus.torch.diloco(model, optimizer)
    model(input_ids=torch.arange(8)[None], labels=torch.arange(8)[None]).loss.backward()
    optimizer.step()


def test_the_manual_converts_a_model_for_other_readers_without_rounding(cluster, tmp_path, monkeypatch):
    transformers = pytest.importorskip("transformers")
    from safetensors.torch import load_file

    monkeypatch.chdir(tmp_path)
    config = transformers.GPTNeoXConfig(
        vocab_size=30, hidden_size=16, num_hidden_layers=1, num_attention_heads=2, intermediate_size=16
    )
    transformers.GPTNeoXForCausalLM(config).bfloat16().save_pretrained("base")
    job = cluster.submit(tune_neox, str(tmp_path / "base"), ranks=1)
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
    cluster.nexus("job", "model", job, "model.safetensors")
    exec(*examples("use/models.md", "Other readers"), {})  # noqa: S102
    base, converted = (load_file(f"{folder}/model.safetensors") for folder in ("base", "converted"))
    assert converted.keys() == base.keys() and {one.dtype for one in converted.values()} == {torch.float32}
    assert torch.equal(converted["embed_out.weight"], load_file("model.safetensors")["lm_head.weight"])
