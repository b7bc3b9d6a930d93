"""Packs the libraries of the trainings, and a small model for the tutorial. It runs in ``tests/pypi pinned``."""

import json
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import zipfile
from importlib.metadata import distributions
from pathlib import Path

import assets
import suite
from install import LIBRARIES
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

HERE = Path(__file__).resolve().parent
TUTORIAL = HERE.parents[1] / "docs/examples/lora/train.py"
#: Those of the usual images. On another Python, the archive can add only libraries without an extension.
PYTHONS = "3.11", "3.12"
#: The archive has no room for these, or for what only they need. PyTorch's images have most of them.
LARGE = {"torch", "torchvision", "numpy", "pillow", "pandas", "pyarrow", "scipy", "scikit-learn"}
#: These serve only downloads and command lines, so the wheels no longer ask for them.
UNUSED = "hf-xet", "typer"
#: bitsandbytes has a library for each version of CUDA, and those before 13 are large.
LEFT_OUT = re.compile(r".*\.pyc|\.\./.*|bitsandbytes/libbitsandbytes_(?!cpu|cuda130).*")


def add_needed(requirement, found):
    """Adds the package to a dict by name, and all that it needs. One that only older Pythons need is None."""
    name = canonicalize_name(requirement.name)
    if name in (*LARGE, *UNUSED) or (name in found and not requirement.extras):
        return
    package = found[name] = next(iter(distributions(name=name)), None)
    settings = [
        {"extra": extra, "python_version": python, "python_full_version": f"{python}.9"}
        for extra in ("", *requirement.extras)
        for python in PYTHONS
    ]
    for needed in map(Requirement, (package and package.requires) or ()):
        if not needed.marker or any(map(needed.marker.evaluate, settings)):
            add_needed(needed, found)


def store(target, files):
    """Writes a wheel without compression, so that xz finds what several wheels have in common."""
    with zipfile.ZipFile(target, "w") as wheel:
        for name, content in files:
            if name.endswith(".dist-info/METADATA"):
                content = re.sub(rf"(?m)^Requires-Dist: ({'|'.join(UNUSED)})\b.*\n".encode(), b"", content)
            wheel.writestr(name, content)


def strip(name, content):
    """Debug information is four fifths of most extensions."""
    if not name.endswith("-linux-gnu.so"):
        return content
    with tempfile.NamedTemporaryFile() as file:
        Path(file.name).write_bytes(content)
        subprocess.run(["strip", "--strip-debug", file.name], check=True)
        return Path(file.name).read_bytes()


def add_wheels(packages, folder):
    """A package that suits each Python is taken as it is installed. The others are downloaded for each Python."""
    others = []
    for name, package in packages.items():
        if not package:
            others.append(name)
        elif tag := re.search(r"^Tag: (py3-none\S*|cp3(\d|10)-abi3\S*)", package.read_text("WHEEL"), re.MULTILINE):
            files = ((str(file), file.read_binary()) for file in package.files if not LEFT_OUT.fullmatch(str(file)))
            store(folder / f"{name.replace('-', '_')}-{package.version}-{tag[1]}.whl", files)
        else:
            others.append(f"{name}=={package.version}")
    with tempfile.TemporaryDirectory() as downloads:
        for python in PYTHONS:
            command = ["pip", "download", "-q", "--no-deps", "--only-binary=:all:", "--python-version", python]
            subprocess.run([sys.executable, "-m", *command, "-d", downloads, *others], stdout=sys.stderr, check=True)
        for path in Path(downloads).iterdir():
            with zipfile.ZipFile(path) as wheel:
                store(folder / path.name, ((file, strip(file, wheel.read(file))) for file in wheel.namelist()))


def add_model(folder):
    """Nine tenths of this model are embeddings. Those of tokens that the tutorial lacks become zero, and compress."""
    import safetensors.torch
    import tokenizers
    import torch

    shutil.copytree(assets.download("language"), folder)
    tokenizer = tokenizers.Tokenizer.from_file(str(folder / "tokenizer.json"))
    words = re.findall(r"\w+", TUTORIAL.read_text())
    texts = [json.dumps({"to": word, "count": count}) for count, word in enumerate(words)]
    texts += [f"{word} {word}. {{" for word in words]
    is_used = torch.arange(json.loads((folder / "config.json").read_text())["vocab_size"]) < 1000
    is_used[[token for text in texts for token in tokenizer.encode(f"{text} {text}").ids]] = True
    weights = safetensors.torch.load_file(folder / "model.safetensors")
    for name in weights:
        weights[name] = weights[name].where(is_used[:, None], 0) if "embed" in name else weights[name]
    safetensors.torch.save_file(weights, folder / "model.safetensors", {"format": "pt"})


def make(target):
    found = {}
    for name in ("pip", "psutil", *LIBRARIES):
        add_needed(Requirement(name), found)
    with tempfile.TemporaryDirectory() as name, tarfile.open(target, "w:xz", preset=6) as archive:
        wheels, model = Path(name, "wheels"), Path(name, "model")
        wheels.mkdir()
        add_wheels(found, wheels)
        add_model(model)
        archive.add(wheels, "wheels")
        archive.add(model, "model")


print(suite.remember("supplies", [Path(__file__), TUTORIAL, LIBRARIES], make))
