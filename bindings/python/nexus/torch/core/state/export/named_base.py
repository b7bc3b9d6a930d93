"""Finds the pretrained models from which a model was loaded, and checks which frozen parameters are unchanged."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import torch

from nexus.torch.core.model import TensorsByName, shards

#: After so many bytes, the comparison only takes samples, so that it delays the training by seconds at most.
_COMPARED_BYTES_MAX = 4 << 30
#: A full comparison reads about so many elements at a time. A comparison of samples reads about so many rows.
_CHUNK_ELEMENTS = 1 << 20
_SAMPLED_ROWS = 16
#: A parameter is compared with at most so many stored tensors.
_CANDIDATES_MAX = 4
#: Where a module of Transformers, Diffusers or timm names its pretrained base. Each pair is an attribute that holds a
#: dict, and the key in that dict. An empty attribute stands for the module's own ``__dict__``.
_BASE_NAME_LOCATIONS = (("", "name_or_path"), ("_internal_dict", "_name_or_path"), ("pretrained_cfg", "hf_hub_id"))


@dataclass
class PretrainedBase:
    """A pretrained model from which a part of the script's model was loaded.

    Attributes:
        name: Its name on the Hugging Face Hub, or its path.
        module: The part of the script's model that was loaded from it.
        folder: The folder of its files on this machine, or None if that was not found.
    """

    name: str
    module: torch.nn.Module
    folder: Path | None

    @property
    def outlives_job(self) -> bool:
        """Whether the pretrained model's files outlast the job, which deletes the rank's working directory."""
        path = Path(self.name)
        is_in_working_directory = path.is_dir() and path.resolve().is_relative_to(Path.cwd())
        return not is_in_working_directory

    def list_weight_files(self) -> list[Path]:
        """Returns the safetensors files in the folder of the base, or else those in its subfolders."""
        if not self.folder:
            return []
        # Diffusers has a subfolder for each part of a pipeline.
        return sorted(self.folder.glob("*.safetensors")) or sorted(self.folder.glob("*/*.safetensors"))


class _TensorInFile(NamedTuple):
    """The location of a tensor in the safetensors files of a pretrained base."""

    path: Path
    name: str


def _find_base_name(module: torch.nn.Module) -> str:
    """Returns the name or path of the pretrained model from which a module was loaded, or "" if it names none."""
    for attribute, key in _BASE_NAME_LOCATIONS:
        values = vars(module).get(attribute) if attribute else vars(module)
        if isinstance(values, dict) and values.get(key):
            return str(values[key])
    return ""


def _locate_base(name: str, module: torch.nn.Module) -> PretrainedBase:
    """Looks for the files of a pretrained base in a local folder, or in the cache of the Hub. Uses no network."""
    if Path(name).is_dir():
        return PretrainedBase(name, module, Path(name))
    with suppress(ImportError, OSError, ValueError):
        from huggingface_hub import constants

        cache = Path(constants.HF_HUB_CACHE, "--".join(["models", *name.split("/")]))
        main_reference = cache / "refs/main"
        if main_reference.exists():
            revision = main_reference.read_text().strip()
            return PretrainedBase(name, module, cache / "snapshots" / revision)
        # The cache lacks the main branch, so the user needs the revision to get the same files.
        newest = max((cache / "snapshots").iterdir(), key=lambda snapshot: snapshot.stat().st_mtime)
        return PretrainedBase(f"{name} (revision {newest.name})", module, newest)
    return PretrainedBase(name, module, folder=None)


def find_bases(models: Sequence[torch.nn.Module]) -> list[PretrainedBase]:
    """Returns the pretrained models from which the models or their submodules were loaded.

    A submodule that names the same base as an enclosing module adds no further entry.
    """
    bases: list[PretrainedBase] = []
    covered: set[tuple[str, int]] = set()  # The name of a base that was found, and the ``id`` of a module in it.
    for model in models:
        for module in model.modules():
            name = _find_base_name(module)
            if name and (name, id(module)) not in covered:
                covered.update((name, id(submodule)) for submodule in module.modules())
                bases.append(_locate_base(name, module))
    return bases


def find_embedding_ids(base: PretrainedBase) -> set[int]:
    """Returns the ``id`` of each parameter of the input and output embeddings, which have a row for each token."""
    layers: list[Any] = []
    for getter in ("get_input_embeddings", "get_output_embeddings"):
        with suppress(AttributeError, NotImplementedError):
            layers.append(getattr(base.module, getter)())
    parameter_ids: set[int] = set()
    for layer in layers:
        if isinstance(layer, torch.nn.Module):
            parameter_ids.update(id(parameter) for parameter in layer.parameters())
    return parameter_ids


def _open_safetensors(path: Path) -> Any:
    from safetensors import safe_open

    return safe_open(str(path), "pt")


def _equals_stored(tensor: torch.Tensor, stored: _TensorInFile, samples_only: bool) -> bool:
    """Returns whether a tensor has the values of a tensor in a file, after these are converted to its dtype.

    Of a sharded tensor, only the rows of this process are compared. The file is mapped only during this call.
    """
    shard = shards.locate(tensor)
    with _open_safetensors(stored.path) as file:
        if tensor.dim() == 0 or tensor.numel() == 0:
            return torch.equal(file.get_tensor(stored.name).to(tensor.dtype), shard.values.cpu())

        stored_rows = file.get_slice(stored.name)
        row_count = len(shard.values)
        row_elements = math.prod(tensor.shape[1:])
        first_shard_row = shard.offset // row_elements
        if samples_only:
            chunk_rows = 1
            stride = max(row_count // _SAMPLED_ROWS, 1)
        else:
            chunk_rows = max(_CHUNK_ELEMENTS // row_elements, 1)
            stride = chunk_rows
        for row in range(0, row_count, stride):
            chunk = shard.values[row : row + chunk_rows].cpu()
            start = first_shard_row + row
            if not torch.equal(stored_rows[start : start + len(chunk)].to(chunk.dtype), chunk):
                return False
    return True


def _select_most_similar_names(name: str, candidates: list[_TensorInFile]) -> list[_TensorInFile]:
    """Returns the few stored tensors whose dotted names have the most parts in common with ``name``.

    The names need not be equal, because libraries rename tensors as they load them.
    """
    name_parts = Counter(name.split("."))
    scores = [(name_parts & Counter(candidate.name.split("."))).total() for candidate in candidates]
    best_score = max(scores, default=0)
    best = [candidate for candidate, score in zip(candidates, scores) if score == best_score]
    return best[:_CANDIDATES_MAX]


def _index_by_shape(base: PretrainedBase) -> dict[tuple[int, ...], list[_TensorInFile]]:
    """Returns the tensors in the files of a pretrained base, grouped by their shape. Reads no values."""
    by_shape: dict[tuple[int, ...], list[_TensorInFile]] = {}
    for path in base.list_weight_files():
        with _open_safetensors(path) as file:
            for name in list(file.keys()):
                shape = tuple(file.get_slice(name).get_shape())
                by_shape.setdefault(shape, []).append(_TensorInFile(path, name))
    return by_shape


def compare_with_files(base: PretrainedBase, frozen: TensorsByName) -> dict[str, bool]:
    """Returns for frozen parameters, by name, whether they still equal the files of the pretrained model ``base``.

    It leaves out what a library has converted while loading: quantized weights, or experts that are now one tensor.
    In a large model, the parameters that come last are compared only by samples.
    """
    stored_by_shape = _index_by_shape(base)
    base_parameter_ids = {id(parameter) for parameter in base.module.parameters()}
    embedding_ids = find_embedding_ids(base)
    names = [name for name, tensor in frozen.items() if id(tensor) in base_parameter_ids and not tensor.is_meta]
    # Embeddings come first, because scripts change single rows of them, which samples would miss. Then small tensors.
    names.sort(key=lambda name: (id(frozen[name]) not in embedding_ids, frozen[name].numel()))

    results = {}
    compared_bytes = 0
    for name in names:
        tensor = frozen[name]
        same_shape = stored_by_shape.get(tuple(tensor.shape), [])
        candidates = _select_most_similar_names(name, same_shape)
        samples_only = compared_bytes > _COMPARED_BYTES_MAX
        if any(_equals_stored(tensor, candidate, samples_only) for candidate in candidates):
            results[name] = True
        elif (candidates and tensor.is_floating_point()) or id(tensor) in embedding_ids:
            results[name] = False
        compared_bytes += tensor.numel() * tensor.element_size()
    return results
