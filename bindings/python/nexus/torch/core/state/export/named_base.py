"""Finds the pretrained models that a model names, and checks which frozen parameters still have their values."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch

from nexus.torch.core.model import ByName, shards

#: After so many bytes the comparison takes samples, so that it delays the training by seconds only.
_COMPARED_BYTES_MAX = 4 << 30
_PIECE_ELEMENTS, _SAMPLES = 1 << 20, 16
_CANDIDATES_MAX = 4
#: Where a module of Transformers, Diffusers or timm names its base: a dict among its attributes, and the key there.
_NAME_PLACES = ("", "name_or_path"), ("_internal_dict", "_name_or_path"), ("pretrained_cfg", "hf_hub_id")


@dataclass
class PretrainedBase:
    """module: the part of the model that names it. folder: of its files on this machine; None: not found."""

    name: str
    module: torch.nn.Module
    folder: Path | None

    @property
    def is_lasting(self) -> bool:
        """A folder in the rank's own directory is deleted with the job."""
        return not (Path(self.name).is_dir() and Path(self.name).resolve().is_relative_to(Path.cwd()))

    def list_files(self) -> list[Path]:
        """Diffusers has a folder for each part of a pipeline."""
        patterns = ("*.safetensors", "*/*.safetensors")
        return next((found for one in patterns if self.folder and (found := sorted(self.folder.glob(one)))), [])


def _find_name(module: torch.nn.Module) -> str:
    for holder, key in _NAME_PLACES:
        place = vars(module).get(holder) if holder else vars(module)
        if isinstance(place, dict) and place.get(key):
            return str(place[key])
    return ""


def _locate(name: str, module: torch.nn.Module) -> PretrainedBase:
    """Uses no network."""
    if Path(name).is_dir():
        return PretrainedBase(name, module, Path(name))
    with suppress(ImportError, OSError, ValueError):
        from huggingface_hub import constants

        cache = Path(constants.HF_HUB_CACHE, "--".join(["models", *name.split("/")]))
        if (cache / "refs/main").exists():
            return PretrainedBase(name, module, cache / "snapshots" / (cache / "refs/main").read_text().strip())
        newest = max((cache / "snapshots").iterdir(), key=lambda one: one.stat().st_mtime)
        return PretrainedBase(f"{name} (revision {newest.name})", module, newest)
    return PretrainedBase(name, module, None)


def find_bases(models: Sequence[torch.nn.Module]) -> list[PretrainedBase]:
    found: list[PretrainedBase] = []
    known: set[tuple[str, int]] = set()
    for module in (module for model in models for module in model.modules()):
        if (name := _find_name(module)) and (name, id(module)) not in known:
            known.update((name, id(one)) for one in module.modules())
            found.append(_locate(name, module))
    return found


def list_embeddings(base: PretrainedBase) -> set[int]:
    """Returns the ``id`` of each parameter that has a row for each token."""
    layers: list[Any] = []
    for getter in ("get_input_embeddings", "get_output_embeddings"):
        with suppress(AttributeError, NotImplementedError):
            layers.append(getattr(base.module, getter)())
    return {id(one) for layer in layers if isinstance(layer, torch.nn.Module) for one in layer.parameters()}


def _open(path: Path) -> Any:
    from safetensors import safe_open

    return safe_open(str(path), "pt")


def _is_equal(tensor: torch.Tensor, path: Path, name: str, is_sampled: bool) -> bool:
    """Of a sharded tensor it compares the rows of this process. The file is mapped only meanwhile."""
    shard = shards.locate(tensor)
    with _open(path) as file:
        if not tensor.dim() or not tensor.numel():
            return torch.equal(file.get_tensor(name).to(tensor.dtype), shard.values.cpu())
        stored, rows, width = file.get_slice(name), len(shard.values), math.prod(tensor.shape[1:])
        count = 1 if is_sampled else max(_PIECE_ELEMENTS // width, 1)
        first = shard.first // width
        for row in range(0, rows, max(rows // _SAMPLES, 1) if is_sampled else count):
            own = shard.values[row : row + count].cpu()
            if not torch.equal(stored[first + row : first + row + len(own)].to(own.dtype), own):
                return False
    return True


def _choose(name: str, stored: list[tuple[Path, str]]) -> list[tuple[Path, str]]:
    """Libraries rename tensors as they load them. Returns the stored ones whose names are most like this one."""
    parts = Counter(name.split("."))
    scores = [(parts & Counter(other.split("."))).total() for _, other in stored]
    best = max(scores, default=0)
    return [one for one, score in zip(stored, scores) if score == best][:_CANDIDATES_MAX]


def find_equal(base: PretrainedBase, frozen: ByName) -> set[str]:
    """Returns those of the frozen parameters that the files of the base have, bit for bit in the parameter's type."""
    by_shape: dict[tuple[int, ...], list[tuple[Path, str]]] = {}
    for path in base.list_files():
        with _open(path) as file:
            for name in list(file.keys()):
                by_shape.setdefault(tuple(file.get_slice(name).get_shape()), []).append((path, name))
    inside, embeddings = set(map(id, base.module.parameters())), list_embeddings(base)
    names = [name for name, one in frozen.items() if id(one) in inside and not one.is_meta]
    equal, compared = set(), 0
    # Scripts change single rows of embeddings, so these come first.
    for name in sorted(names, key=lambda name: (id(frozen[name]) not in embeddings, frozen[name].numel())):
        tensor = frozen[name]
        candidates = _choose(name, by_shape.get(tuple(tensor.shape), []))
        if any(_is_equal(tensor, *one, compared > _COMPARED_BYTES_MAX) for one in candidates):
            equal.add(name)
        compared += tensor.numel() * tensor.element_size()
    return equal
