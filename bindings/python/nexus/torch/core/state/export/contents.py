"""Decides which frozen parameters an exported model includes, and tells the user which it leaves out.

A frozen parameter is left out if the files of a pretrained base model have its values. The others are kept, up to a
limit. ``saved`` always names the tensors that the checkpoint has anyway.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

import torch

from nexus.torch.core.model import ModelTensors, TensorsByName, abbreviate_names
from nexus.torch.core.model.tensors import name_tensors
from nexus.torch.core.rank import log
from nexus.torch.core.state.export.average import read_average, select_averages
from nexus.torch.core.state.export.folder import FolderLayout, PretrainedFolder, find_folder
from nexus.torch.core.state.export.named_base import PretrainedBase, compare_with_files, find_bases, find_embedding_ids

#: The limit for the frozen parameters of an exported model. They travel only once, but on the uplink of one rank.
#: Embeddings that differ from those of the pretrained base do not count.
FROZEN_BYTES_MAX = 512 << 20


class ExportSource(Protocol):
    """The objects of a training script from which an export is made."""

    processors: list[Any]

    @property
    def models(self) -> Sequence[torch.nn.Module]:
        """The models that the script trains."""

    def list_objects(self) -> list[tuple[str, Any]]:
        """Returns the script's objects that may be a moving average, with their names. May also find ``processors``."""


_current_source: ExportSource | None = None


def register_source(source: ExportSource) -> None:
    """Registers the train state of this process as the source of all later exports."""
    global _current_source
    _current_source = source


@dataclass
class ExportAdditions:
    """What a checkpoint includes only so that ``nexus job model`` can export a complete model.

    Attributes:
        frozen: The frozen parameters to include, by their names in ``ModelTensors``.
        layout: How the tensors and the small files form a ``save_pretrained`` folder.
        left_out: A text for the user that says which frozen parameters the model lacks.
        average: The moving average of the model, by the names in ``ModelTensors``.
        average_name: A text for the user that says where the moving average comes from.
    """

    frozen: TensorsByName = field(default_factory=dict)
    layout: FolderLayout = field(default_factory=FolderLayout)
    left_out: str = ""
    average: TensorsByName = field(default_factory=dict)
    average_name: str = ""


def _count_bytes(tensors: Iterable[torch.Tensor]) -> int:
    return sum(tensor.numel() * tensor.element_size() for tensor in tensors)


def _is_exportable(tensor: torch.Tensor) -> bool:
    """Returns whether a tensor is a plain, dense parameter with values: not sharded, quantized or on "meta"."""
    return type(tensor) is torch.nn.Parameter and tensor.layout == torch.strided and not tensor.is_meta


def _choose_frozen_to_export(
    frozen: TensorsByName, unchanged: Collection[str], embeddings: Collection[str], prefers_all: bool
) -> set[str]:
    """Returns the names of the frozen parameters that the exported model includes.

    These are the parameters that the user cannot get from the pretrained base that the script has loaded.
    If they exceed the size limit, only the embeddings among them remain.

    Args:
        unchanged: The frozen parameters whose values are in the files of a pretrained model.
        embeddings: The frozen embeddings of a pretrained model whose files were compared. The limit ignores them.
        prefers_all: Whether to include the unchanged parameters too, if all parameters fit.
    """
    if prefers_all:
        are_all_exportable = all(_is_exportable(tensor) for tensor in frozen.values())
        if are_all_exportable and _count_bytes(frozen.values()) <= FROZEN_BYTES_MAX:
            return set(frozen)
    needed = {name for name, tensor in frozen.items() if name not in unchanged and _is_exportable(tensor)}
    if _count_bytes(frozen[name] for name in needed if name not in embeddings) <= FROZEN_BYTES_MAX:
        return needed
    return needed & set(embeddings)


def _describe_left_out(
    tensors: ModelTensors, exported: Collection[str], unchanged: Collection[str], bases: Sequence[PretrainedBase]
) -> str:
    """Returns a text for the user about the frozen parameters that the exported model lacks. It may be empty."""
    base_names = " and ".join(dict.fromkeys(base.name for base in bases))
    # A tied tensor has several public names. The reversed order lets the first name win.
    public_names = {name: public_name for public_name, name in reversed(tensors.public.items())}
    missing = [name for name in tensors.frozen if name not in exported]
    in_base = [public_names.get(name, name) for name in missing if name in unchanged]
    not_in_base = [public_names.get(name, name) for name in missing if name not in unchanged]

    texts = []
    if not_in_base:
        origin = (
            f"Nexus has not found their values in the files of {base_names}" if bases else "They have no named base"
        )
        texts.append(
            f"warning: the model lacks the frozen {abbreviate_names(not_in_base)}. {origin}, so make them as the "
            f"script did. A model has up to {FROZEN_BYTES_MAX >> 20} MiB of such tensors, and none that "
            "are sharded or quantized"
        )
    if in_base:
        texts.append(f"the model leaves out the frozen {abbreviate_names(in_base)}, which are those of {base_names}")
    return "; ".join(texts)


def _explain_no_additions(tensors: ModelTensors, saved: Collection[str], reason: str) -> ExportAdditions:
    """Returns an export without frozen parameters or config files, with texts that tell the user so, and why."""
    missing = [name for name in tensors.frozen if name not in saved]
    left_out = f"warning: the model lacks the frozen {abbreviate_names(missing)}, because {reason}" if missing else ""
    layout = FolderLayout(notes=[f"it has only the tensors, because {reason}"])
    return ExportAdditions(layout=layout, left_out=left_out)


class Exporter:
    """A collector of what each checkpoint of a rank needs in addition, so that a complete model can be exported.

    It compares the frozen parameters with their pretrained base, and makes the small files, only for the first
    checkpoint.
    """

    def __init__(self, rank: int):
        self._rank = rank
        self._is_prepared = False
        self._has_warned = False
        self._bases: list[PretrainedBase] = []
        self._unchanged: set[str] = set()  # The frozen parameters whose values are in the files of a base.
        self._converted: set[str] = set()  # Those that have another form there.
        self._frozen_to_export: set[str] = set()
        self._folder: PretrainedFolder | None = None
        self._why_no_folder: list[str] = []
        # The moving averages are kept here with their names, because a script has no variables any more at its exit.
        self._averagers: list[tuple[str, Any]] = []

    def _prepare(self, source: ExportSource, tensors: ModelTensors) -> None:
        """Makes the config and tokenizer files of the exported model, and chooses its frozen parameters. Runs once."""
        self._bases = find_bases(source.models)
        self._is_prepared = True
        frozen = tensors.frozen
        embedding_ids = self._compare_with_bases(frozen)
        try:
            self._folder = find_folder(source.models, tensors, self._bases, source.processors)
        except Exception as error:  # This runs the code of other libraries.
            self._why_no_folder = [f"it has only the tensors, because the rank could not make the other files: {error}"]

        embeddings = {name for name, tensor in frozen.items() if id(tensor) in embedding_ids}
        if self._folder:
            self._folder.record_changes(frozen.keys() - self._unchanged - self._converted, embeddings)
        folder_needs_all = self._folder is not None and self._folder.needs_all_tensors(self._unchanged)
        prefers_all = folder_needs_all or not all(base.outlives_job for base in self._bases)
        self._frozen_to_export = _choose_frozen_to_export(frozen, self._unchanged, embeddings, prefers_all)

    def _compare_with_bases(self, frozen: TensorsByName) -> set[int]:
        """Records which frozen parameters still equal the files of the pretrained bases that they came from.

        Returns the ``id`` of each embedding parameter of the pretrained models that could be compared.
        """
        embedding_ids: set[int] = set()
        for base in self._bases:
            if not frozen or not base.list_weight_files():
                continue
            try:
                results = compare_with_files(base, frozen)
                self._unchanged |= {name for name, is_equal in results.items() if is_equal}
                own_ids = set(map(id, base.module.parameters()))
                self._converted |= {name for name in frozen.keys() - results.keys() if id(frozen[name]) in own_ids}
                embedding_ids |= find_embedding_ids(base)
            except Exception as error:  # Another library reads the files.
                log.warning("cannot compare the frozen parameters with those of %s: %r", base.name, error)
        return embedding_ids

    def _add_average(self, source: ExportSource, saved: Collection[str], additions: ExportAdditions) -> None:
        """Adds the script's moving averages (EMA) of the weights to the export. The first average of a tensor wins."""
        used_names = []
        for averager_name, averager in self._averagers:
            averages = read_average(averager, source.models)
            new_averages = {
                name: tensor for name, tensor in averages.items() if name in saved and name not in additions.average
            }
            if new_averages:
                additions.average.update(new_averages)
                used_names.append(averager_name)
        additions.average_name = f"{', '.join(used_names)} of rank {self._rank}" if used_names else ""

    def _collect_frozen(self, source: ExportSource, tensors: ModelTensors, saved: Collection[str]) -> TensorsByName:
        """Returns the current values of the frozen parameters that are exported and not in the checkpoint anyway."""
        # A script that has merged an adapter has changed the parameters, and has given them other names.
        current = name_tensors(source.models)
        wanted = [name for name in tensors.frozen if name in self._frozen_to_export and name not in saved]
        return {name: current[name].detach() for name in wanted if name in current and _is_exportable(current[name])}

    def _collect_additions(
        self, source: ExportSource, tensors: ModelTensors, saved: Collection[str]
    ) -> ExportAdditions:
        """Returns the frozen parameters, config files and moving average that a checkpoint needs for a model export."""
        # This call comes first, because ``list_objects`` also finds the processors.
        self._averagers = select_averages(source.list_objects()) or self._averagers
        if not self._is_prepared:
            self._prepare(source, tensors)
        frozen = self._collect_frozen(source, tensors, saved)
        exported = {*saved, *frozen}
        layout = self._folder.choose_layout(exported) if self._folder else FolderLayout(notes=self._why_no_folder)
        from_base = self._unchanged
        if self._folder and self._folder.has_adapter:  # Loading it loads the base, as the script has done.
            from_base = from_base | self._converted | self._folder.list_remade()
        left_out = _describe_left_out(tensors, exported, from_base, self._bases)
        additions = ExportAdditions(frozen, layout, left_out)
        self._add_average(source, saved, additions)
        return additions

    def collect(self, tensors: ModelTensors, saved: Collection[str]) -> ExportAdditions:
        """Returns what a checkpoint needs in addition for ``nexus job model``.

        An error does not fail the checkpoint, which matters more. The result then only tells the user what is missing.

        Args:
            saved: The names of the tensors that the checkpoint has anyway.
        """
        if _current_source is None:
            return ExportAdditions()
        try:
            return self._collect_additions(_current_source, tensors, saved)
        except Exception as error:
            reason = f"the rank has met the error {error!r}"
            if not self._has_warned:
                self._has_warned = True
                log.warning("the model of this job gets no frozen parameters, files or moving average: %r", error)
        return _explain_no_additions(tensors, saved, reason)
