"""--diloco with commands that know nothing of Nexus. The judge is the same command outside a job."""

import json
import os
import random
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import NEXUS, QUICK_START

import nexus

ROOT = Path(__file__).parents[2]
SAMPLES, BATCH, EPOCHS = 256, 8, 4
STEPS = SAMPLES // BATCH * EPOCHS  # of one process alone
WORDS = [f"w{number}" for number in range(29)]

#: Each process of a tool loads this. It notes each step in a diary, and may kill its process.
OBSERVER = f"""{QUICK_START}
import os, pathlib, signal, sys, time
if "DIARY" in os.environ and "NEXUS_RANK" in os.environ:
    from torch.optim.optimizer import register_optimizer_step_post_hook
    from nexus import _tools

    folder, steps, note_join = pathlib.Path(os.environ["DIARY"]), 0, _tools.note_join

    def wait_for_both(event):  # or a quick rank of an elastic job trains all
        while len(list(folder.glob(event + " *"))) < 2:
            time.sleep(0.05)

    def meet():
        (folder / ("met " + os.environ["NEXUS_RANK"])).touch()
        wait_for_both("met")
        note_join()

    def count(optimizer, *_):
        global steps
        steps += 1
        place = " ".join(os.environ.get("NEXUS_" + name, "0") for name in ("RANK", "PROCESS", "ATTEMPT"))
        total = sum(float(one.detach().abs().sum()) for group in optimizer.param_groups for one in group["params"])
        with (folder / ("steps " + place)).open("a") as diary:
            print(total, file=diary)
        if steps == 10:
            (folder / ("has trained " + place[0])).touch()
            if place == os.environ["DIES"]:
                os.kill(os.getpid(), signal.SIGKILL)
        if steps == 14:
            wait_for_both("has trained")

    _tools.note_join = meet
    register_optimizer_step_post_hook(count)
"""

LIGHTNING = f"""
import lightning, torch
from lightning.pytorch.cli import LightningCLI

X = torch.randn({SAMPLES}, 8, generator=torch.Generator().manual_seed(0))
Y = X[:, :2] - X[:, 2:4] + 0.5 * torch.randn({SAMPLES}, 2, generator=torch.Generator().manual_seed(1))

class Model(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.net = torch.nn.Linear(8, 2)

    def training_step(self, batch):
        return (self.net(batch[0]) - batch[1]).square().mean()

    def train_dataloader(self):
        return torch.utils.data.DataLoader(torch.utils.data.TensorDataset(X, Y), {BATCH}, shuffle=True)

    def configure_optimizers(self):
        return torch.optim.SGD(self.parameters(), 0.1)

class Trainer(lightning.Trainer):
    def fit(self, model: lightning.LightningModule, **options):
        print("the subclass begins")
        super().fit(model, **options)
        self.save_checkpoint("out/model.ckpt")

if __name__ == "__main__":
    LightningCLI(Model, trainer_class=Trainer, seed_everything_default=0, save_config_callback=None)
"""
FIT = ["python3", "main.py", "fit", "--config", "fit.yaml"]
TRL = ["trl", "sft", "--config", "sft.yaml"]
TRL_LOSS = 0.75  # of that command alone; only the nightly tier measures it
FACTORY = ["llamafactory-cli", "train", "factory.yaml"]
SWIFT = ["swift", "pt", "swift.yaml"]
AXOLOTL = ["axolotl", "train", "axolotl.yaml"]
ENVIRONMENTS = {"llamafactory-cli": "llamafactory", "swift": "swift", "axolotl": "axolotl"}  # of tests/pypi


def make_texts():
    """A word is followed by one of two others, so the best loss is about ln 2."""
    chance, texts = random.Random(0), []
    for _ in range(SAMPLES):
        numbers = [chance.randrange(len(WORDS))]
        while len(numbers) < 16:
            numbers.append((3 * numbers[-1] + chance.randrange(2)) % len(WORDS))
        texts.append(" ".join(WORDS[number] for number in numbers))
    return texts


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    """A folder with a tiny language model, data, and a configuration for each tool."""
    import tokenizers
    import transformers

    folder = tmp_path_factory.mktemp("project")
    words = tokenizers.Tokenizer(
        tokenizers.models.WordLevel({word: i for i, word in enumerate([*WORDS, "<s>", "<e>", "<u>"])}, "<u>")
    )
    words.pre_tokenizer = tokenizers.pre_tokenizers.WhitespaceSplit()
    transformers.PreTrainedTokenizerFast(tokenizer_object=words, pad_token="<s>", eos_token="<e>").save_pretrained(
        folder / "model"
    )
    transformers.set_seed(0)
    transformers.LlamaForCausalLM(
        transformers.LlamaConfig(
            vocab_size=32,
            hidden_size=32,
            intermediate_size=64,
            num_hidden_layers=1,
            num_attention_heads=2,
            pad_token_id=29,
            bos_token_id=None,
            eos_token_id=30,
        )
    ).save_pretrained(folder / "model")
    common = {
        "model_name_or_path": "model",
        "output_dir": "out",
        "per_device_train_batch_size": BATCH,
        "num_train_epochs": EPOCHS,
        "learning_rate": 0.02,
        "use_cpu": True,
        "bf16": False,
        "report_to": "none",
        "save_strategy": "no",
        "disable_tqdm": True,
    }
    files = {
        "data/train.jsonl": "".join(json.dumps({"text": text}) + "\n" for text in make_texts()),
        "sft.yaml": json.dumps({**common, "dataset_name": "data", "gradient_checkpointing": False}),
        "dataset_info.json": json.dumps({"words": {"file_name": "data/train.jsonl", "columns": {"prompt": "text"}}}),
        "factory.yaml": json.dumps(
            {
                **common,
                "stage": "pt",
                "do_train": True,
                "finetuning_type": "full",
                "dataset": "words",
                "dataset_dir": ".",
                "packing": False,
                "disable_gradient_checkpointing": True,
            }
        ),
        "swift.yaml": json.dumps(
            {
                **{name: common[name] for name in common.keys() - {"model_name_or_path"}},
                "model": "model",
                "model_type": "llama",
                "template": "default",
                "tuner_type": "full",
                "torch_dtype": "float32",
                "dataset": "data/train.jsonl",
                "check_model": False,
                "add_version": False,
                "save_strategy": "steps",
                "gradient_accumulation_steps": 1,
                "gradient_checkpointing": False,
            }
        ),
        "axolotl.yaml": json.dumps(
            {
                "base_model": "model",
                "output_dir": "out",
                "micro_batch_size": BATCH,
                "num_epochs": EPOCHS,
                "learning_rate": 0.02,
                "bf16": False,
                "sequence_len": 32,
                "datasets": [{"path": "data/train.jsonl", "type": "completion"}],
                "gradient_accumulation_steps": 1,
                "optimizer": "adamw_torch",
                "dataset_num_proc": 1,
                "warmup_steps": 0,
                "save_strategy": "no",
                "seed": 1,
            }
        ),
        "fit.yaml": json.dumps(
            {
                "trainer": {
                    "max_epochs": EPOCHS,
                    "accelerator": "cpu",
                    "logger": False,
                    "enable_progress_bar": False,
                    "enable_checkpointing": False,
                }
            }
        ),
        "main.py": LIGHTNING,
        "requirements.txt": "--no-index\ntrl\n",
    }  # the worker's packages count as installed
    (folder / "data").mkdir()
    for name, text in files.items():
        (folder / name).write_text(text)
    (folder.parent / "observer").mkdir()
    (folder.parent / "observer/sitecustomize.py").write_text(OBSERVER)
    return folder


def find_programs(environment):
    return Path(subprocess.check_output([ROOT / "tests/pypi", environment], text=True).strip(), "bin")


def make_environment(project, command):
    programs = find_programs(ENVIRONMENTS[command[0]]) if command[0] in ENVIRONMENTS else Path(sys.executable).parent
    return {
        "PATH": f"{programs}:/usr/bin:/bin",
        "PYTHONPATH": str(project.parent / "observer"),
        "OMP_NUM_THREADS": "1",
        "HF_HUB_OFFLINE": "1",
        "HF_HUB_DISABLE_TELEMETRY": "1",
        "HF_HOME": ".hub",
        "GLOO_SOCKET_IFNAME": "lo",
        "DO_NOT_TRACK": "1",
        "AXOLOTL_DO_NOT_TRACK": "1",
        "USE_HF": "1",
        "MODELSCOPE_CACHE": ".hub",
    }


def measure(folder):
    """Returns the loss of the saved files."""
    import torch
    import transformers

    if (folder / "model.ckpt").exists():
        x = torch.randn(SAMPLES, 8, generator=torch.Generator().manual_seed(0))
        y = x[:, :2] - x[:, 2:4] + 0.5 * torch.randn(SAMPLES, 2, generator=torch.Generator().manual_seed(1))
        state = torch.load(folder / "model.ckpt", weights_only=True)["state_dict"]
        return float((x @ state["net.weight"].T + state["net.bias"] - y).square().mean())
    ids = torch.tensor([[WORDS.index(word) for word in text.split()] for text in make_texts()])
    folder = next(folder.rglob("model.safetensors")).parent  # ms-swift only writes a checkpoint
    return transformers.AutoModelForCausalLM.from_pretrained(folder)(ids, labels=ids).loss.item()


@pytest.fixture(scope="module")
def judge(project, tmp_path_factory):
    """Returns the loss that a command reaches without Nexus."""
    losses = {}

    def run(command):
        if command[0] not in losses:
            folder = tmp_path_factory.mktemp("alone")
            for path in project.iterdir():
                (folder / path.name).symlink_to(path)
            subprocess.run(
                command, cwd=folder, env={"HOME": str(folder), **make_environment(project, command)}, check=True
            )
            losses[command[0]] = measure(folder / "out")
        return losses[command[0]]

    return run


def call(cluster, folder, *arguments):
    return subprocess.run(
        [NEXUS, "job", "submit", *arguments],
        cwd=folder,
        capture_output=True,
        text=True,
        timeout=120,
        env={**os.environ, "NEXUS_DIR": str(cluster)},
        check=False,
    )


def submit(cluster, folder, *arguments, **env):
    done = call(cluster, folder, "--cpu", "0.25", *(f"--env={name}={value}" for name, value in env.items()), *arguments)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def show(cluster, job):
    return json.loads(cluster.nexus("job", "show", job, "--json"))


def expect_failure(cluster, job, text, runs=1):
    assert cluster.wait(job) == "failed", cluster.nexus("job", "logs", job)
    assert text in " ".join(cluster.nexus("job", "show", job).split()), cluster.nexus("job", "logs", job)
    assert max(len(task["runs"]) for task in show(cluster, job)["tasks"]) == runs


def nightly(name, *values):
    return pytest.param(*values, id=name, marks=pytest.mark.nightly)


@pytest.mark.parametrize(
    ("command", "ranks", "more", "dies"),
    [
        pytest.param(TRL, "2", [], "", id="trl"),
        nightly("trl-elastic-killed", TRL, "1:2", [], "1 0 0"),
        nightly("trl-torchrun-killed", TRL, "2", ["--nproc_per_node", "2"], "0 1 0"),
        nightly("trl-accelerate-elastic", TRL, "1:2", ["--multi_gpu", "--num_processes", "2"], ""),
        nightly("lightning-killed", FIT, "2", [], "0 0 0"),
        nightly("lightning-devices-elastic", FIT, "1:2", ["--trainer.devices=2"], ""),
        nightly("llamafactory-killed", FACTORY, "2", [], "1 0 0"),
        nightly("swift-killed", SWIFT, "2", [], "1 0 0"),
        nightly("axolotl-killed", AXOLOTL, "2", [], "0 0 0"),
    ],
)
def test_a_tool_trains_one_model(cluster, project, judge, tmp_path, request, command, ranks, more, dies):
    is_nightly = request.node.get_closest_marker("nightly")
    needs = ["--requirements", "requirements.txt"] if is_nightly and command == TRL else []
    job = submit(
        cluster,
        project,
        "--diloco",
        "--diloco-option",
        "every=2",
        "--ranks",
        ranks,
        "--files",
        ".",
        "--outputs",
        "out",
        *needs,
        "--",
        *command,
        *more,
        **make_environment(project, command),
        DIARY=tmp_path,
        DIES=dies,
    )
    assert cluster.wait(job, 600) == "succeeded", cluster.nexus("job", "logs", job)
    cluster.nexus("job", "fetch", job, str(tmp_path / "fetched"), "--rank", "0")
    loss, alone = measure(next((tmp_path / "fetched").rglob("out"))), judge(command) if is_nightly else TRL_LOSS
    diaries = {path.name.removeprefix("steps "): path.read_text().split() for path in tmp_path.glob("steps *")}
    counts, log = {place: len(lines) for place, lines in diaries.items()}, cluster.logs(job, 0, "--attempt", "0")
    print(f"loss {loss:.3f}, alone {alone:.3f}; steps {counts}")
    assert alone < (0.4 if command == FIT else 0.9) and loss < 1.15 * alone
    assert {place[:3] for place in counts} == {
        f"{rank} {process}" for rank in (0, 1) for process in range(1 + bool(more))
    }
    assert STEPS <= sum(counts.values()) < STEPS * (1.5 if dies or ":" in ranks else 1.01)
    assert not dies or ":" in ranks or dies[:-1] + "1" in counts
    assert not dies or counts[dies] == 10
    assert not more or diaries["1 0 0"] == diaries["1 1 0"]
    assert "a model of its own" not in log and log.count("the subclass begins") == (command == FIT) * (1 + bool(more))


@pytest.mark.nightly
@pytest.mark.parametrize("ranks", ["2", "1:2"])
def test_ranks_that_would_train_apart_are_refused(cluster, project, ranks):
    job = submit(cluster, project, "--ranks", ranks, "--files", ".", "--", *FIT, **make_environment(project, FIT))
    expect_failure(cluster, job, "ranks would train a model of its own. For one model, submit the job with --diloco")


@pytest.mark.nightly
def test_a_script_that_has_joined_may_exchange_what_its_trainers_learn(cluster, project):
    script = f"import nexus, runpy, sys; nexus.join(); sys.argv = {list(FIT[1:])}; runpy.run_path(sys.argv[0], run_name='__main__')"
    job = submit(
        cluster, project, "--ranks", "2", "--files", ".", "--", FIT[0], "-c", script, **make_environment(project, FIT)
    )
    assert cluster.wait(job) == "succeeded", cluster.nexus("job", "logs", job)


@pytest.mark.nightly
def test_ranks_under_torchrun_are_not_refused(cluster, project):
    job = submit(
        cluster,
        project,
        "--ranks",
        "2",
        "--launch",
        "torchrun",
        "--files",
        ".",
        "--",
        "python3",
        "-m",
        "trl.scripts.sft",
        *TRL[2:],
        **make_environment(project, TRL),
    )
    assert cluster.wait(job) == "succeeded" and "--diloco" not in cluster.nexus("job", "logs", job)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("options", "text"),
    [
        (["--ranks", "2", "--launch", "torchrun"], "use --diloco instead of launch: torchrun"),
        (
            ["--diloco", "--processes", "2"],
            "exited with code 78: the command starts its own processes: remove --processes",
        ),
    ],
)
def test_a_tool_that_is_launched_twice_gets_advice(cluster, project, tmp_path, options, text):
    (tmp_path / "job.yaml").write_text(json.dumps({"name": "twice", "command": TRL, "restart": {"attempts": 0}}))
    expect_failure(
        cluster,
        submit(cluster, project, tmp_path / "job.yaml", "--files", ".", *options, **make_environment(project, TRL)),
        text,
    )


SCRIPT = """
import main
trainer = main.lightning.Trainer(max_epochs=1, accelerator="cpu", logger=False, enable_checkpointing=False, %s)
%s
trainer.fit(main.Model())
"""


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("options", "settings", "line", "error"),
    [
        (["--processes", "2"], "devices=2", "", ""),
        (
            [],
            "",
            "main.lightning.pytorch.tuner.Tuner(trainer).lr_find(main.Model(), num_training=20, update_attr=False)",
            "",
        ),
        ([], "", "trainer.fit(main.Model())", "trains a second time"),
        ([], "devices=2, strategy='ddp_spawn'", "", "use the strategy ddp"),
    ],
    ids=["processes", "tuner", "twice", "spawn"],
)
def test_scripts_in_a_shell_that_ignores_their_end(cluster, project, options, settings, line, error):
    job = submit(
        cluster,
        project,
        "--diloco",
        *options,
        "--files",
        "main.py",
        "--",
        "sh",
        "-c",
        'python3 -c "$0"; true',
        SCRIPT % (settings, line),
        **make_environment(project, FIT),
    )
    if error:
        expect_failure(cluster, job, error)
    else:
        assert cluster.wait(job) == "succeeded", cluster.nexus("job", "logs", job)


@pytest.mark.nightly
def test_a_script_with_the_two_lines_runs_under_torchrun(cluster, project):
    script = SCRIPT % ("devices=2", "import nexus.torch; print('processes', nexus.torch.diloco(trainer).processes)")
    job = submit(
        cluster,
        project,
        "--diloco",
        "--diloco-option",
        "every=3",
        "--files",
        "main.py",
        "--",
        "torchrun",
        "--nproc_per_node",
        "2",
        "--no-python",
        "python3",
        "-c",
        script,
        **make_environment(project, FIT),
    )
    assert cluster.wait(job) == "succeeded", cluster.logs(job, 0)
    assert "processes 2" in cluster.logs(job, 0) and "diloco_options have no effect" in cluster.logs(job, 0)


@pytest.mark.parametrize(
    ("program", "text", "runs"),
    [
        ("pass", "exited with code 78: --diloco has joined no trainer", 1),
        ("join(); os._exit(78)", "exited with code 78", 1),
        ("join(); raise ValueError('no space')", "exited with code 1: ValueError: no space", 2),
        ("join(); os.fork() or os._exit(0); os.wait(); os.kill(os.getpid(), 9)", "has failed or was killed", 2),
        ("join(); os._exit(0)", "", 1),
    ],
    ids=["no-trainer", "refusal", "exception", "killed", "quick-end"],
)
def test_the_end_of_the_child_counts(cluster, program, text, runs):
    """The child only says that it joins, which needs no PyTorch."""
    script = f"import os; from nexus._tools import note_join as join; {program}"
    with nexus.Client(dir=cluster) as client:
        job = client.submit(
            nexus.Job(
                "child",
                ["sh", "-c", '"$0" -c "$1"; true', sys.executable, script],
                diloco=True,
                restart={"attempts": 1},
            )
        ).id
    if text:
        expect_failure(cluster, job, text, runs)
    else:
        assert cluster.wait(job) == "succeeded"


@pytest.mark.parametrize("flag", ["-E", "-u"])
def test_a_command_that_ignores_pythonpath_gets_a_warning_before_it_runs(cluster, tmp_path, flag):
    (tmp_path / "tool").write_text(f"#!{sys.executable} {flag}\nprint('trains')\n")  # as pipx writes it
    (tmp_path / "tool").chmod(0o755)
    job = submit(cluster, tmp_path, "--diloco", "--files", "tool", "--", "./tool")
    expect_failure(cluster, job, "--diloco has joined no trainer")
    before, found, _ = cluster.logs(job, 0).partition("\ntrains" if flag == "-E" else "trains")
    assert found and ("as commands of pipx do" in before) == (flag == "-E")


def test_all_clients_give_the_same_options(cluster, tmp_path):
    options, command = (
        {"every": 50, "overlap": 0, "outer_lr": 0.7, "outer_momentum": 0.0, "codec": "int8"},
        ["printenv", "NEXUS_DILOCO"],
    )
    (tmp_path / "job.yaml").write_text(
        f"name: a\ncommand: {command}\ngang: {{min: 2}}\ndiloco: yes\ndiloco_options: {options}"
    )
    with nexus.Client(dir=cluster) as client:
        jobs = [
            submit(cluster, tmp_path, "job.yaml"),
            client.submit(tmp_path / "job.yaml").id,
            client.submit(nexus.Job("a", command, ranks=2, diloco=True, diloco_options=options)).id,
            submit(
                cluster,
                tmp_path,
                "--diloco",
                "--ranks",
                "2",
                "--diloco-option",
                "every=50,overlap=0,outer_lr=0.7",
                "--diloco-option",
                "outer_momentum=0",
                "--diloco-option",
                "codec=int8",
                "--",
                *command,
            ),
        ]
    for job in jobs:
        expect_failure(cluster, job, "--diloco has joined no trainer")
        assert json.loads(cluster.logs(job, 0) or cluster.logs(job, 1)) == options
        assert show(cluster, job)["job"]["spec"]["aggregation"]["shards"] == 2


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ("--diloco-option every=5", "--diloco-option: has no effect alone: add --diloco"),
        ("--diloco --diloco-option every", "expected NAME=VALUE, such as every=50"),
        ("--diloco --diloco-option evry=5", "--diloco-option evry: "),
        ("--diloco --diloco-option every=often", "--diloco-option every: expected an integer"),
        ("--diloco --diloco-option every=5,overlap=5", "--diloco-option overlap: expected less than the 5 steps"),
        ("--diloco --diloco-option outer_momentum=-0.5", "--diloco-option outer_momentum: expected at least 0"),
        ("--diloco --diloco-option codec=zip", "int8"),
        ("--diloco --launch torchrun", "--launch: torchrun makes one world of all ranks"),
    ],
)
def test_wrong_options_are_refused(cluster, tmp_path, options, text):
    done = call(cluster, tmp_path, *options.split(), "--", "true")
    assert done.returncode == 64 and text in done.stderr


def test_a_command_follows_two_dashes(cluster, tmp_path):
    (tmp_path / "cat").mkdir()
    (tmp_path / "a.py").write_text("init_process_group")
    (tmp_path / "b.yaml").touch()
    done = call(cluster, tmp_path, "--", "cat", "a.py", "b.yaml")
    assert "not sent with the job: b.yaml;" in done.stderr
    assert show(cluster, done.stdout.strip())["job"]["spec"]["files"] == ["a.py"]
    assert "write -- before it" in call(cluster, tmp_path, "trl", "sft").stderr
    assert "cannot read" in call(cluster, tmp_path, "--", "c.py").stderr
    with nexus.Client(dir=cluster) as client:
        for job in (
            submit(cluster, tmp_path, "a.py", "--diloco"),
            client.submit(nexus.Job.program(tmp_path / "a.py", diloco=True)).id,
        ):
            assert show(cluster, job)["job"]["spec"]["launch"] == "plain"
