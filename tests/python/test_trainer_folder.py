"""The folder of ``nexus job model`` gives the loss that the script had, with the libraries' own ways to load it."""

import os
import re
import signal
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
    if "copied" in changes:
        lora.modules_to_save = ["wte", "lm_head"]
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
        ("lora tokens copied", "trainer", {"min": 1}),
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


def begin_adapter(base, method):
    import peft
    import transformers
    from peft.tuners.lora import astra, config, corda, loraga

    model, ids = transformers.AutoModelForCausalLM.from_pretrained(base), torch.arange(256).view(8, 32) % 30
    options = {
        "astra": {"astra_config": config.AstraConfig()},
        "corda": {"corda_config": config.CordaConfig()},
        "eva": {"eva_config": peft.EvaConfig()},
        "loftq": {"loftq_config": peft.LoftQConfig()},
        "lora_ga": {"lora_ga_config": peft.LoraGAConfig()},
    }.get(method, {})
    layers = ["q_proj", "v_proj", "up_proj"]
    lora = peft.LoraConfig(r=4, target_modules=layers, task_type="CAUSAL_LM", init_lora_weights=method, **options)
    prepare = {"astra": astra.preprocess_astra, "corda": corda.preprocess_corda, "lora_ga": loraga.preprocess_loraga}
    if method == "lora_ga":
        prepare[method](model, lora, lambda: torch.autograd.backward(model(input_ids=ids, labels=ids).loss))
    elif method in prepare:
        prepare[method](model, lora, lambda: [model(input_ids=row[None]) for row in ids])
    return peft.get_peft_model(model, lora)


def tune_adapter(base, method, is_large, plain_folder):
    from nexus.torch.core.state.export import contents

    if is_large:
        contents.FROZEN_BYTES_MAX = 1000
    torch.manual_seed(0)
    model, ids = begin_adapter(base, method), torch.arange(8)[None]
    optimizer = torch.optim.AdamW([one for one in model.parameters() if one.requires_grad], 0.02)
    nexus.torch.diloco(model, optimizer)
    for _ in range(3):
        model(input_ids=ids, labels=ids).loss.backward()
        optimizer.step()
    model.save_pretrained(plain_folder)
    print(f"loss={measure(model)}")


@pytest.fixture(scope="module")
def llama(base, tmp_path_factory):
    import transformers

    folder = tmp_path_factory.mktemp("llama")
    sizes = {"hidden_size": 64, "intermediate_size": 64, "num_hidden_layers": 1, "num_attention_heads": 2}
    config = transformers.LlamaConfig(vocab_size=30, initializer_range=0.2, **sizes)
    transformers.LlamaForCausalLM(config).save_pretrained(folder)
    transformers.AutoTokenizer.from_pretrained(base).save_pretrained(folder)
    return str(folder)


METHODS = "gaussian eva olora pissa pissa_niter_2 corda astra loftq orthogonal mica nora lora_ga".split()


@pytest.mark.parametrize(
    "method, is_large", [*((one, False) for one in (True, False, *METHODS)), ("pissa", True), ("lora_ga", True)]
)
def test_each_beginning_of_an_adapter_gives_the_trained_model(cluster, llama, tmp_path, method, is_large):
    """Where the base is too large to travel, the folder is as good as that of ``save_pretrained``."""
    import peft
    import transformers

    job = cluster.submit(tune_adapter, llama, method, is_large, str(tmp_path / "plain"), ranks=1)
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
    is_lost = (method, is_large) == ("lora_ga", True)
    assert ("warning" in take(cluster, job, tmp_path / "tuned")) == is_lost
    for reader in (transformers.AutoModelForCausalLM, peft.AutoPeftModelForCausalLM):
        loss = measure(reader.from_pretrained(tmp_path / "tuned"))
        assert is_lost or loss == read_loss(cluster.logs(job, 0), "loss")
        assert not is_large or loss == pytest.approx(measure(reader.from_pretrained(tmp_path / "plain")))


def load_quantized(base):
    import transformers

    config = transformers.BitsAndBytesConfig(load_in_4bit=True, bnb_4bit_quant_type="nf4")
    return transformers.AutoModelForCausalLM.from_pretrained(base, quantization_config=config, device_map="cpu")


def tune_quantized(base, is_killed):
    import bitsandbytes
    import peft

    torch.manual_seed(0)
    lora = peft.LoraConfig(r=64, target_modules="all-linear", task_type="CAUSAL_LM")  # smaller moments keep 32 bits
    model = peft.get_peft_model(peft.prepare_model_for_kbit_training(load_quantized(base)), lora)
    optimizer = bitsandbytes.optim.AdamW8bit([one for one in model.parameters() if one.requires_grad], 0.01)
    loader = torch.utils.data.DataLoader(torch.arange(512).view(64, 8) * 3 % 30, 4)
    run = nexus.torch.diloco(model, optimizer, loader, every=4, codec="none")
    for epoch in range(3):
        for index, batch in enumerate(loader):
            if is_killed and (run.rank, run.attempt, epoch, index) == (1, 0, 1, 5):
                os.kill(os.getpid(), signal.SIGKILL)
            optimizer.zero_grad()
            model(input_ids=batch, labels=batch).loss.backward()
            optimizer.step()
    assert any(state["state1"].dtype == torch.uint8 for state in optimizer.state.values())
    print(f"loss={measure(model)}")


def test_qlora_survives_a_kill_and_its_folder_gets_no_warning(cluster, llama, tmp_path):
    import peft

    calm = cluster.run(tune_quantized, llama, False)
    job = cluster.submit(tune_quantized, llama, True, restart={"attempts": 1, "delay": "100ms"})
    assert cluster.wait(job) == "succeeded" and "rank 1 continues at step" in cluster.logs(job, 1), cluster.logs(job, 1)
    assert "warning" not in take(cluster, job, tmp_path / "tuned")
    # Unprepared, the model would use another kernel than the script's on a processor with AVX-512 BF16.
    base = peft.prepare_model_for_kbit_training(load_quantized(llama))
    loss = measure(peft.PeftModel.from_pretrained(base, tmp_path / "tuned"))
    assert loss == read_loss(calm[0], "loss")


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
