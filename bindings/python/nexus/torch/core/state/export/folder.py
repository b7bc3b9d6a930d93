"""Describes the folder that ``save_pretrained`` writes for a model of Transformers or PEFT. It copies no tensor."""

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
from nexus.torch.core.model import ModelTensors, TensorsByName, abbreviate_names
from nexus.torch.core.model.tensors import find_prefix
from nexus.torch.core.state.export.named_base import PretrainedBase

#: The names that model_file_name_is_safe in actors/protocol/messages/model_download.h accepts, except tensor files.
_SAFE_FILE_NAME = re.compile(r"(?!.*\.safetensors)\w[\w.-]{0,89}\.(json|txt|jinja|model|spm|tiktoken|codes)", re.ASCII)
_FILES_MAX = 30
_CONFIG_FILE = "config.json"
_ADAPTER_CONFIG_FILE = "adapter_config.json"
#: These values of ``init_lora_weights`` change the base, and PEFT does that again as it loads the adapter.
_REPEATED_INITIALIZATION = re.compile("pissa.*|olora|loftq", re.IGNORECASE)
#: A ``ProcessorMixin`` also saves the tokenizer and other processors in it. It comes last, so that its files win.
_PROCESSOR_CLASSES = (
    "transformers.PreTrainedTokenizerBase",
    "transformers.ImageProcessingMixin",
    "transformers.FeatureExtractionMixin",
    "transformers.ProcessorMixin",
)
_PROCESSOR_FILE_NAME = re.compile(r"token|vocab|merges|processor_config|chat_template|normalizer|\.(model|spm)$")
#: PEFT adds this prefix and these parts to the names of a model's tensors.
_PEFT_PREFIX = "base_model.model."
_PEFT_WRAPPERS = ("base_layer", "original_module", "token_adapter")


def is_processor(cls: type) -> bool:
    """Returns whether a class is a tokenizer of Transformers, or prepares another kind of input, such as images."""
    return derives_from(cls, *_PROCESSOR_CLASSES)


@dataclass
class FolderLayout:
    """The content of an exported folder in the format of ``save_pretrained``.

    Attributes:
        names_in_model_file: The tensors in the file of the whole model. It maps their names in the model to their
            names in the file.
        names_in_adapter_file: The same for the file of the PEFT adapter.
        files: The bytes of each small file, such as ``config.json``, by its name.
        notes: Texts for the user that say what the folder lacks.
    """

    names_in_model_file: dict[str, str] = field(default_factory=dict)
    names_in_adapter_file: dict[str, str] = field(default_factory=dict)
    files: TensorsByName = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)


def _save_config(model: Any, folder: Path) -> None:
    """Writes the configuration files of a Transformers model as ``save_pretrained`` would, and changes no object."""
    config = copy.deepcopy(model.config)
    # FSDP2 gives a sharded model a class with this prefix.
    config.architectures = [type(model).__name__.removeprefix("FSDP")]
    if hasattr(config, "dtype"):
        config.dtype = model.dtype
    config.save_pretrained(folder)
    if model.can_generate() and model.generation_config:
        model.generation_config.to_json_file(folder / "generation_config.json")


def _save_adapter_config(config: Any, model: Any, folder: Path) -> None:
    """Writes the configuration of a PEFT adapter for ``model`` as ``save_pretrained`` would, and changes no object."""
    config = copy.deepcopy(config)
    config.inference_mode = True
    config.base_model_name_or_path = config.base_model_name_or_path or model.name_or_path or None
    # Without a task type, PEFT needs the class of the base model to load the adapter.
    base_class = {"base_model_class": type(model).__name__, "parent_library": type(model).__module__}
    config.save_pretrained(str(folder), auto_mapping_dict=None if config.task_type else base_class)


def _save_processors(processors: Sequence[Any], model: Any, folder: Path) -> None:
    """Saves the tokenizer and the other input processors that fit the model best, one of each class.

    A script may also have the tokenizer of another model, such as a teacher.
    """

    def preference(processor: Any) -> tuple[bool, int]:
        """Returns a sort key that prefers a processor from the model's source, and then the larger vocabulary."""
        has_same_source = getattr(processor, "name_or_path", "") == model.name_or_path
        vocabulary_size = len(processor) if hasattr(processor, "__len__") else 0
        return has_same_source, vocabulary_size

    for class_name in _PROCESSOR_CLASSES:
        candidates = [processor for processor in processors if derives_from(type(processor), class_name)]
        if candidates:
            max(candidates, key=preference).save_pretrained(str(folder))


def _list_processor_files(base: PretrainedBase | None, model: Any) -> list[Path]:
    """Returns the files of the pretrained base's tokenizer and processors, or none if the script has added tokens."""
    if not base or not base.folder or not (base.folder / _CONFIG_FILE).exists():
        return []
    size_field = "vocab_size"
    base_config = json.loads((base.folder / _CONFIG_FILE).read_bytes())
    base_size = base_config.get(size_field)
    model_size = getattr(model.config, size_field, None)
    if base_size is not None and base_size != model_size:
        return []
    return [path for path in base.folder.iterdir() if _PROCESSOR_FILE_NAME.search(path.name)]


def _may_have_processor(base: PretrainedBase | None) -> bool:
    """A local folder shows whether the base has one. The cache of the Hub has only the files that were asked for."""
    if not base or not Path(base.name).is_dir():
        return True
    return any(_PROCESSOR_FILE_NAME.search(path.name) for path in Path(base.name).iterdir())


def _name_adapter_tensors(module: Any, adapter: str, names: Collection[str]) -> dict[str, str]:
    """Returns the tensors that belong into the file of a PEFT adapter: it maps their ``names`` to those in the file.

    PEFT itself selects and renames them. It gets empty stand-ins, so that no tensor is copied. Raises ``ValueError`` if
    PEFT would compute new tensors for the file.
    """
    from peft import get_peft_model_state_dict

    if module.peft_config[adapter].is_prompt_learning:
        raise ValueError("PEFT computes the file of a learned prompt")
    stand_ins = {name: torch.empty(0, device="meta") for name in names}
    file_tensors = get_peft_model_state_dict(module, dict(stand_ins), adapter, save_embedding_layers=False)
    name_by_id = {id(stand_in): name for name, stand_in in stand_ins.items()}
    saved_names = {
        name_by_id[id(tensor)]: saved_name for saved_name, tensor in file_tensors.items() if id(tensor) in name_by_id
    }
    if not saved_names or len(saved_names) != len(file_tensors):
        raise ValueError("PEFT computes the file of this kind of adapter")
    return saved_names


def _is_in_original_module(name: str) -> bool:
    """Returns whether a tensor is in a module that PEFT has replaced by a trainable copy, and no longer uses."""
    return "original_module" in name.split(".")


def _to_tensor(content: bytes) -> torch.Tensor:
    return torch.frombuffer(bytearray(content), dtype=torch.uint8)


def _turn_off_initialization(files: TensorsByName) -> TensorsByName:
    """Returns the files of a folder, with an adapter that leaves its base unchanged as it is loaded."""
    config = json.loads(bytes(files[_ADAPTER_CONFIG_FILE].tolist()))
    content = json.dumps({**config, "init_lora_weights": True}, indent=2)
    return {**files, _ADAPTER_CONFIG_FILE: _to_tensor(content.encode())}


class PretrainedFolder:
    """A plan of the folder that ``save_pretrained`` would write: its small files, and the names of its tensors."""

    def __init__(
        self, module: Any, prefix: str, tensors: ModelTensors, base: PretrainedBase | None, processors: Sequence[Any]
    ):
        """Names the tensors as ``save_pretrained`` would, and makes the config and tokenizer files in memory.

        Args:
            module: A ``PreTrainedModel`` or a ``PeftModel``.
            prefix: How the names of the module's tensors begin in ``tensors.public``.
        """
        is_peft_model = derives_from(type(module), "peft.PeftModel")
        model = module.get_base_model() if is_peft_model else module
        adapter_configs = getattr(module, "peft_config", {})
        self._prefix = prefix
        # The names in an adapter's file begin with PEFT's prefix. Those of a ``PeftModel`` already have it.
        self._adapter_prefix = "" if is_peft_model else _PEFT_PREFIX
        self._notes: list[str] = []
        self._parameter_names = {**tensors.learned, **tensors.frozen}.keys()
        # For each public name of a tensor, its name in checkpoints. Tied tensors have the same name there.
        self._checkpoint_names = {
            name: checkpoint_name
            for name, checkpoint_name in tensors.public.items()
            if name.startswith(prefix) and checkpoint_name not in tensors.outside
        }
        local_names = [
            name.removeprefix(prefix) for name in self._checkpoint_names if not name.endswith("._extra_state")
        ]
        # The base model has the tensors whose names do not contain the name of an adapter.
        self._base_names = [prefix + name for name in local_names if adapter_configs.keys().isdisjoint(name.split("."))]
        # These two map the public names of the tensors to their names in the files of the model and of the adapter.
        self._names_in_model_file = self._name_model_tensors(model)
        self._names_in_adapter_file: dict[str, str] = {}
        self._initialization: bool | str = True  # Of the adapter. Some methods, such as PiSSA, change the base.
        self._rewritten_names: list[str] = []  # The public names of the weights that it has changed.
        self._has_other_embeddings = False

        with tempfile.TemporaryDirectory() as temporary:
            folder = Path(temporary)
            _save_config(model, folder)
            if adapter_configs:
                active_adapters = module.active_adapters if is_peft_model else module.active_adapters()
                self._add_adapter(module, model, active_adapters[0], local_names, folder)
            _save_processors(processors, model, folder)
            inherited_files = [] if processors else _list_processor_files(base, model)
            self._files = self._read_small_files([*folder.iterdir(), *filter(Path.is_file, inherited_files)])
        if not processors and not inherited_files and _may_have_processor(base):
            self._notes.append("it has no tokenizer or processor, because Nexus has found none in the script")
        if type(model).__module__.startswith("transformers_modules."):
            self._notes.append("the model has code of its own: copy the .py files of its base into the folder")

    def _add_adapter(self, module: Any, model: Any, adapter: str, local_names: list[str], folder: Path) -> None:
        """Records which tensors go into the file of a PEFT adapter, and writes its configuration into ``folder``."""
        self._names_in_adapter_file = {
            self._prefix + name: self._adapter_prefix + saved_name
            for name, saved_name in _name_adapter_tensors(module, adapter, local_names).items()
        }
        adapter_configs = module.peft_config
        _save_adapter_config(adapter_configs[adapter], model, folder)
        self._initialization = getattr(adapter_configs[adapter], "init_lora_weights", True)
        if len(adapter_configs) > 1:
            self._notes.append(f"it has only the adapter {adapter}, and the model has {len(adapter_configs)}")

    def _name_model_tensors(self, model: Any) -> dict[str, str]:
        """Returns the tensors that belong into ``model.safetensors``: it maps their public names to those in the file.

        The file has a tied weight only once, because Transformers ties the weights that its model declares as it loads.
        """

        def to_saved_name(name: str) -> str:
            """Removes from a tensor's name what the script's outer modules and PEFT's wrappers have added."""
            parts = name.removeprefix(self._prefix).removeprefix(_PEFT_PREFIX).split(".")
            return ".".join(part for part in parts if part not in _PEFT_WRAPPERS)

        public_names = {to_saved_name(name): name for name in self._base_names}
        checkpoint_names = {saved_name: self._checkpoint_names[name] for saved_name, name in public_names.items()}
        tied_to = getattr(model, "all_tied_weights_keys", None) or {}
        saved_names = {}
        for saved_name, name in public_names.items():
            partner = tied_to.get(saved_name, "")
            is_still_tied = checkpoint_names.get(partner) == checkpoint_names[saved_name]
            if not is_still_tied:
                saved_names[name] = saved_name
        return saved_names

    def _read_small_files(self, paths: list[Path]) -> TensorsByName:
        """Returns the bytes of the files that an exported folder may have, by name. Tells the user of the others."""
        non_empty = sorted((path for path in paths if path.stat().st_size), key=lambda path: path.name)
        accepted = [path for path in non_empty if _SAFE_FILE_NAME.fullmatch(path.name) and path.is_file()][:_FILES_MAX]
        rejected_names = [path.name for path in non_empty if path not in accepted]
        if rejected_names:
            self._notes.append(
                f"it lacks {abbreviate_names(rejected_names)}, because a folder gets only plain files of data"
            )
        return {path.name: _to_tensor(path.read_bytes()) for path in accepted}

    def _select_base_parameters(self, checkpoint_names: Collection[str]) -> list[str]:
        """Returns the public names of those given tensors that are parameters of the base model, and are in use.

        A parameter that PEFT saves in the adapter's file does not count.
        """
        selected = []
        for name in self._base_names:
            checkpoint_name = self._checkpoint_names[name]
            is_given_parameter = checkpoint_name in checkpoint_names and checkpoint_name in self._parameter_names
            if is_given_parameter and name not in self._names_in_adapter_file and not _is_in_original_module(name):
                selected.append(name)
        return selected

    def record_changes(self, changed: Collection[str], embeddings: Collection[str]) -> None:
        """Takes the frozen parameters that differ from the files of the base, and those that are embeddings."""
        self._has_other_embeddings = any(name in changed for name in embeddings)
        if isinstance(self._initialization, str):
            adapted = (name for name in self._base_names if "base_layer" in name.split("."))
            self._rewritten_names = [name for name in adapted if self._checkpoint_names[name] in changed]

    @property
    def has_adapter(self) -> bool:
        return bool(self._names_in_adapter_file)

    def list_remade(self) -> set[str]:
        """Returns the frozen parameters that differ from the base, and that loading the adapter makes again."""
        is_repeated = _REPEATED_INITIALIZATION.fullmatch(str(self._initialization))
        return {self._checkpoint_names[name] for name in self._rewritten_names if is_repeated}

    def needs_all_tensors(self, unchanged: Collection[str]) -> bool:
        """Returns whether the folder needs the whole model: it has no adapter, or the pretrained base has changed."""
        if not self.has_adapter or self._has_other_embeddings:
            return True
        changed = self._parameter_names - set(unchanged)
        return bool(self._select_base_parameters(changed))

    def choose_layout(self, available: Collection[str]) -> FolderLayout:
        """Returns the most complete folder that can be made from the ``available`` tensors of a checkpoint.

        That is the whole model, or else its PEFT adapter, or else only the tensors without a configuration.
        """
        rewritten = self._name_in_adapter(self._rewritten_names, available)
        # PEFT's reader takes the original base even if the folder has another one. So the adapter has these too.
        adapter = {**rewritten, **self._names_in_adapter_file}
        files = _turn_off_initialization(self._files) if rewritten else self._files
        if all(self._checkpoint_names[name] in available for name in self._names_in_model_file):
            return FolderLayout(self._names_in_model_file, adapter, files, self._notes)
        if self.has_adapter:
            return self._make_adapter_layout(available, files)
        note = (
            "it has no configuration, because model.safetensors lacks frozen tensors. Load the base, and then "
            "that file with load_state_dict(..., strict=False)"
        )
        return FolderLayout(notes=[note])

    def _name_in_adapter(self, base_names: list[str], available: Collection[str]) -> dict[str, str]:
        """Maps the public names of the available ones among these tensors to their names in the adapter's file."""
        return {
            name: self._adapter_prefix + name.removeprefix(self._prefix)
            for name in base_names
            if self._checkpoint_names[name] in available and not _is_in_original_module(name)
        }

    def _make_adapter_layout(self, available: Collection[str], files: TensorsByName) -> FolderLayout:
        """Returns a folder with only the PEFT adapter. Its file also gets the ``available`` base tensors."""
        base_tensors = self._name_in_adapter(self._base_names, available)
        notes = list(self._notes)
        advice = "pipeline cannot load that: use PEFT, as in AutoPeftModelForCausalLM.from_pretrained"
        parameters = [name for name in self._select_base_parameters(available) if name not in self._rewritten_names]
        if parameters:
            notes.append(f"the adapter also has {abbreviate_names(parameters)} of the base. {advice}")
        elif self._has_other_embeddings:
            notes.append(f"the adapter has other embeddings than the base. {advice}")
        files = {name: content for name, content in files.items() if name != _CONFIG_FILE}
        return FolderLayout(
            names_in_model_file={},
            names_in_adapter_file={**base_tensors, **self._names_in_adapter_file},
            files=files,
            notes=notes,
        )


def _find_base_within(module: torch.nn.Module, bases: Sequence[PretrainedBase]) -> PretrainedBase | None:
    """Returns the first pretrained model in ``bases`` from which ``module`` or one of its submodules was loaded."""
    for base in bases:
        if any(base.module is submodule for submodule in module.modules()):
            return base
    return None


def find_folder(
    models: Sequence[torch.nn.Module], tensors: ModelTensors, bases: Sequence[PretrainedBase], processors: Sequence[Any]
) -> PretrainedFolder | None:
    """Plans the folder of the outermost module that Transformers or PEFT can save, and that has all trained parameters.

    Returns None if the models have no such module.
    """
    trained_in_models = tensors.learned.keys() - tensors.outside
    trained_names = [name for name, checkpoint_name in tensors.public.items() if checkpoint_name in trained_in_models]
    for index, model in enumerate(models):
        for path, module in model.named_modules():
            if not derives_from(type(module), "transformers.PreTrainedModel", "peft.PeftModel"):
                continue
            prefix = find_prefix(models, index, path)
            if all(name.startswith(prefix) for name in trained_names):
                return PretrainedFolder(module, prefix, tensors, _find_base_within(module, bases), processors)
    return None
