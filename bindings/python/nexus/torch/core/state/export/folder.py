"""The folder that ``save_pretrained`` would write of a model of Transformers or PEFT, without copying a tensor."""

from __future__ import annotations

import copy
import json
import re
import tempfile
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import torch

from nexus._classes import derives_from
from nexus.torch.core.model import ByName, Tensors, name_some
from nexus.torch.core.model.tensors import find_prefix
from nexus.torch.core.state.export.named_base import PretrainedBase

#: As model_file_name_is_safe in actors/protocol/messages/model_download.h, without the files of tensors.
_SAFE_NAME = re.compile(r"(?!.*\.safetensors)\w[\w.-]{0,89}\.(json|txt|jinja|model|spm|tiktoken|codes)", re.ASCII)
_FILES_MAX = 30
_CONFIG = "config.json"
#: A processor saves the others that it has, so it comes last and its files count.
_PROCESSORS = (
    "transformers.PreTrainedTokenizerBase",
    "transformers.ImageProcessingMixin",
    "transformers.FeatureExtractionMixin",
    "transformers.ProcessorMixin",
)
_PROCESSOR_FILES = re.compile(r"token|vocab|merges|processor_config|chat_template|normalizer|\.(model|spm)$")
_PEFT_PREFIX = "base_model.model."
_PEFT_WRAPPERS = ("base_layer", "original_module", "token_adapter")


def is_processor(kind: type) -> bool:
    """Returns whether a class is a tokenizer of Transformers, or prepares another kind of input."""
    return derives_from(kind, *_PROCESSORS)


@dataclass
class FolderLayout:
    """whole, adapter: by the model's name of each tensor in these two files, its name there.
    files: the content of the small ones. notes: what the folder lacks."""

    whole: dict[str, str] = field(default_factory=dict)
    adapter: dict[str, str] = field(default_factory=dict)
    files: ByName = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)


def _save_config(model: Any, folder: Path) -> None:
    config = copy.deepcopy(model.config)
    config.architectures = [type(model).__name__.removeprefix("FSDP")]
    if hasattr(config, "dtype"):
        config.dtype = model.dtype
    config.save_pretrained(folder)
    if model.can_generate() and model.generation_config:
        model.generation_config.to_json_file(folder / "generation_config.json")


def _save_adapter_config(config: Any, model: Any, folder: Path) -> None:
    config = copy.deepcopy(config)
    config.inference_mode = True
    config.base_model_name_or_path = config.base_model_name_or_path or model.name_or_path or None
    mapping = {"base_model_class": type(model).__name__, "parent_library": type(model).__module__}
    config.save_pretrained(str(folder), auto_mapping_dict=None if config.task_type else mapping)


def _save_processors(processors: Sequence[Any], model: Any, folder: Path) -> None:
    """Saves one of each kind. A script may also have the tokenizer of another model, such as a teacher."""

    def judge(one: Any) -> tuple[bool, int]:
        return getattr(one, "name_or_path", "") == model.name_or_path, len(one) if hasattr(one, "__len__") else 0

    for kind in _PROCESSORS:
        if same := [one for one in processors if derives_from(type(one), kind)]:
            max(same, key=judge).save_pretrained(str(folder))


def _list_processor_files(base: PretrainedBase | None, model: Any) -> list[Path]:
    """Returns those of the base, unless the script has added tokens."""
    if not base or not base.folder or not (base.folder / _CONFIG).exists():
        return []
    size = "vocab_size"
    if json.loads((base.folder / _CONFIG).read_bytes()).get(size) not in (None, getattr(model.config, size, None)):
        return []
    return [path for path in base.folder.iterdir() if _PROCESSOR_FILES.search(path.name)]


def _name_adapter(module: Any, adapter: str, names: Collection[str]) -> dict[str, str]:
    """Lets PEFT choose and rename stand-ins for the tensors."""
    from peft import get_peft_model_state_dict

    if module.peft_config[adapter].is_prompt_learning:
        raise ValueError("PEFT computes the file of a learned prompt")
    stand_ins = {name: torch.empty(0, device="meta") for name in names}
    chosen = get_peft_model_state_dict(module, dict(stand_ins), adapter, save_embedding_layers=False)
    origins = {id(one): name for name, one in stand_ins.items()}
    found = {origins[id(one)]: alias for alias, one in chosen.items() if id(one) in origins}
    if not found or len(found) != len(chosen):
        raise ValueError("PEFT computes the file of this kind of adapter")
    return found


class PretrainedFolder:
    """module: a ``PreTrainedModel`` or a ``PeftModel``. prefix: of its tensors' names in ``tensors``."""

    def __init__(
        self, module: Any, prefix: str, tensors: Tensors, base: PretrainedBase | None, processors: Sequence[Any]
    ):
        is_wrapper = derives_from(type(module), "peft.PeftModel")
        model = module.get_base_model() if is_wrapper else module
        adapters = getattr(module, "peft_config", {})
        self._prefix, self._missing_prefix = prefix, "" if is_wrapper else _PEFT_PREFIX
        self._notes: list[str] = []
        self._adapter: dict[str, str] = {}
        self._parameters = {**tensors.learned, **tensors.frozen}.keys()
        self._owners = {
            name: owner
            for name, owner in tensors.public.items()
            if name.startswith(prefix) and owner not in tensors.outside
        }
        names = [name.removeprefix(prefix) for name in self._owners if not name.endswith("._extra_state")]
        self._rest = [prefix + name for name in names if not adapters.keys() & name.split(".")]  # of the base
        self._whole = self._name_whole(model)
        with tempfile.TemporaryDirectory() as temporary:
            folder = Path(temporary)
            _save_config(model, folder)
            if adapters:
                active = module.active_adapters if is_wrapper else module.active_adapters()
                self._adapter = {
                    prefix + name: self._missing_prefix + alias
                    for name, alias in _name_adapter(module, active[0], names).items()
                }
                _save_adapter_config(adapters[active[0]], model, folder)
                if len(adapters) > 1:
                    self._notes.append(f"it has only the adapter {active[0]}, and the model has {len(adapters)}")
            _save_processors(processors, model, folder)
            inherited = [] if processors else _list_processor_files(base, model)
            self._files = self._read_files([*folder.iterdir(), *filter(Path.is_file, inherited)])
        if not processors and not inherited:
            self._notes.append("it has no tokenizer or processor, because Nexus has found none in the script")
        if type(model).__module__.startswith("transformers_modules."):
            self._notes.append("the model has code of its own: copy the .py files of its base into the folder")

    def _name_whole(self, model: Any) -> dict[str, str]:
        """Transformers ties the weights that its model declares, so the file has them once."""

        def rename(name: str) -> str:
            parts = name.removeprefix(self._prefix).removeprefix(_PEFT_PREFIX).split(".")
            return ".".join(part for part in parts if part not in _PEFT_WRAPPERS)

        names = {rename(name): name for name in self._rest}
        owners = {alias: self._owners[name] for alias, name in names.items()}
        tied = getattr(model, "all_tied_weights_keys", None) or {}
        return {name: alias for alias, name in names.items() if owners.get(tied.get(alias, "")) != owners[alias]}

    def _read_files(self, paths: list[Path]) -> ByName:
        filled = sorted((path for path in paths if path.stat().st_size), key=lambda path: path.name)
        safe = [path for path in filled if _SAFE_NAME.fullmatch(path.name) and path.is_file()][:_FILES_MAX]
        if others := [path.name for path in filled if path not in safe]:
            self._notes.append(f"it lacks {name_some(others)}, because a folder gets only plain files of data")
        return {path.name: torch.frombuffer(bytearray(path.read_bytes()), dtype=torch.uint8) for path in safe}

    def _list_changed(self, present: Collection[str]) -> list[str]:
        """Returns the parameters of the base among these. PEFT does not use an ``original_module``."""
        return [
            name
            for name in self._rest
            if self._owners[name] in present
            and self._owners[name] in self._parameters
            and name not in self._adapter
            and "original_module" not in name.split(".")
        ]

    def needs_base(self, equal: Collection[str]) -> bool:
        """Returns whether the folder loads only with all tensors. equal: those that the named base has."""
        return not self._adapter or bool(self._list_changed(self._parameters - set(equal)))

    def arrange(self, present: Collection[str]) -> FolderLayout:
        """present: the tensors that a checkpoint has."""
        if all(self._owners[name] in present for name in self._whole):
            return FolderLayout(self._whole, self._adapter, self._files, self._notes)
        if not self._adapter:
            note = (
                "it has no configuration, because model.safetensors lacks frozen tensors. Load the base, and then "
                "that file with load_state_dict(..., strict=False)"
            )
            return FolderLayout(notes=[note])
        rest = {
            name: self._missing_prefix + name.removeprefix(self._prefix)
            for name in self._rest
            if self._owners[name] in present and "original_module" not in name.split(".")
        }
        notes = list(self._notes)
        if changed := self._list_changed(present):
            notes.append(
                f"the adapter also has {name_some(changed)} of the base. pipeline cannot load that: use "
                "PEFT, as in AutoPeftModelForCausalLM.from_pretrained"
            )
        files = {name: one for name, one in self._files.items() if name != _CONFIG}
        return FolderLayout({}, {**rest, **self._adapter}, files, notes)


def find_folder(
    models: Sequence[torch.nn.Module], tensors: Tensors, bases: Sequence[PretrainedBase], processors: Sequence[Any]
) -> PretrainedFolder | None:
    """Takes the outermost part that one of the two libraries can save, if it has all trained parameters."""
    learned = [name for name, owner in tensors.public.items() if owner in tensors.learned.keys() - tensors.outside]
    for index, model in enumerate(models):
        for path, module in model.named_modules():
            if not derives_from(type(module), "transformers.PreTrainedModel", "peft.PeftModel"):
                continue
            prefix = find_prefix(models, index, path)
            if not all(name.startswith(prefix) for name in learned):
                continue
            base = next((one for one in bases if any(one.module is inner for inner in module.modules())), None)
            return PretrainedFolder(module, prefix, tensors, base, processors)
    return None
