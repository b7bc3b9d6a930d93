"""Decides which frozen parameters a model has, and says which it leaves out.

A frozen parameter is left out if the files of a named base have its values. The others are kept, up to a limit.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

import torch

from nexus.torch.core.model import ByName, Tensors, name_some
from nexus.torch.core.model.tensors import name_tensors
from nexus.torch.core.rank import log
from nexus.torch.core.state.export.average import read_average, select_averages
from nexus.torch.core.state.export.folder import FolderLayout, PretrainedFolder, find_folder
from nexus.torch.core.state.export.named_base import PretrainedBase, find_bases, find_equal, list_embeddings

#: They travel once, but on the uplink of one rank. Embeddings that differ from those of the base do not count.
FROZEN_BYTES_MAX = 512 << 20


class ExportSource(Protocol):
    """What a script has."""

    processors: list[Any]

    @property
    def models(self) -> Sequence[torch.nn.Module]: ...

    def list_objects(self) -> list[tuple[str, Any]]: ...


_followed: list[ExportSource] = []


def follow(source: ExportSource) -> None:
    """Takes the holders of the training of this process."""
    _followed[:] = [source]


@dataclass
class Additions:
    """frozen, average: by the names in ``Tensors``. The texts are for the user."""

    frozen: ByName = field(default_factory=dict)
    layout: FolderLayout = field(default_factory=FolderLayout)
    left_out: str = ""
    average: ByName = field(default_factory=dict)
    average_name: str = ""


def _count_bytes(tensors: Iterable[torch.Tensor]) -> int:
    return sum(one.numel() * one.element_size() for one in tensors)


def _can_keep(tensor: torch.Tensor) -> bool:
    """Sharded and quantized parameters have classes of their own."""
    return type(tensor) is torch.nn.Parameter and tensor.layout == torch.strided and not tensor.is_meta


def choose_kept(frozen: ByName, equal: Collection[str], embeddings: Collection[str], wants_all: bool) -> set[str]:
    """equal: those that a named base has. embeddings: those of a base whose files were compared."""
    if wants_all and all(map(_can_keep, frozen.values())) and _count_bytes(frozen.values()) <= FROZEN_BYTES_MAX:
        return set(frozen)
    others = {name for name, one in frozen.items() if name not in equal and _can_keep(one)}
    fits = _count_bytes(frozen[name] for name in others if name not in embeddings) <= FROZEN_BYTES_MAX
    return others if fits else others & set(embeddings)


def _explain(
    tensors: Tensors, present: Collection[str], equal: Collection[str], bases: Sequence[PretrainedBase]
) -> str:
    base = " and ".join(dict.fromkeys(one.name for one in bases))
    public = {owner: name for name, owner in reversed(tensors.public.items())}
    missing = [name for name in tensors.frozen if name not in present]
    same = [public.get(name, name) for name in missing if name in equal]
    others = [public.get(name, name) for name in missing if name not in equal]
    texts = [f"the model leaves out the frozen {name_some(same)}, which are those of {base}"] if same else []
    if others:
        origin = f"Nexus has not found their values in the files of {base}" if bases else "They have no named base"
        texts.insert(
            0,
            f"warning: the model lacks the frozen {name_some(others)}. {origin}, so make them as the "
            f"script did. A model has up to {FROZEN_BYTES_MAX >> 20} MiB of such tensors, and none that "
            "are sharded or quantized",
        )
    return "; ".join(texts)


class Export:
    """Compares the parameters and makes the small files once, with the first checkpoint."""

    def __init__(self, rank: int):
        self._rank = rank
        self._is_prepared = self._has_warned = False
        self._bases: list[PretrainedBase] = []
        self._equal: set[str] = set()
        self._kept: set[str] = set()
        self._folder: PretrainedFolder | None = None
        self._why_no_folder: list[str] = []
        self._averages: list[tuple[str, Any]] = []  # at its exit, a script has no variables any more

    def _prepare(self, source: ExportSource, tensors: Tensors) -> None:
        self._is_prepared, self._bases, frozen = True, find_bases(source.models), tensors.frozen
        rows: set[int] = set()
        for base in (one for one in self._bases if frozen and one.list_files()):
            try:
                self._equal |= find_equal(base, frozen)
                rows |= list_embeddings(base)
            except Exception as error:  # another library reads the files
                log.warning("cannot compare the frozen parameters with those of %s: %r", base.name, error)
        try:
            self._folder = find_folder(source.models, tensors, self._bases, source.processors)
        except Exception as error:  # this runs the code of other libraries
            self._why_no_folder = [f"it has only the tensors, because the rank could not make the other files: {error}"]
        wants_all = bool(self._folder and self._folder.needs_base(self._equal))
        wants_all = wants_all or not all(one.is_lasting for one in self._bases)
        embeddings = {name for name, one in frozen.items() if id(one) in rows}
        self._kept = choose_kept(frozen, self._equal, embeddings, wants_all)

    def _add_average(self, source: ExportSource, saved: Collection[str], additions: Additions) -> None:
        names = []
        for name, thing in self._averages:
            found = read_average(thing, source.models)
            if new := {key: one for key, one in found.items() if key in saved and key not in additions.average}:
                additions.average.update(new)
                names.append(name)
        additions.average_name = f"{', '.join(names)} of rank {self._rank}" if names else ""

    def _find(self, source: ExportSource, tensors: Tensors, saved: Collection[str]) -> Additions:
        self._averages = select_averages(source.list_objects()) or self._averages  # it also finds the processors
        if not self._is_prepared:
            self._prepare(source, tensors)
        # A script that has merged an adapter has changed the parameters, and has given them other names.
        live = name_tensors(source.models)
        frozen = {
            name: live[name].detach()
            for name in tensors.frozen
            if name in self._kept and name not in saved and name in live and _can_keep(live[name])
        }
        present = {*saved, *frozen}
        layout = self._folder.arrange(present) if self._folder else FolderLayout(notes=self._why_no_folder)
        additions = Additions(frozen, layout, _explain(tensors, present, self._equal, self._bases))
        self._add_average(source, saved, additions)
        return additions

    def find(self, tensors: Tensors, saved: Collection[str], is_permitted: bool = True) -> Additions:
        """saved: the tensors that the checkpoint has anyway. is_permitted: all nodes of the job know the additions."""
        reason = "a node of the job has release 0.4.0"
        try:
            if is_permitted:
                return self._find(_followed[0], tensors, saved) if _followed else Additions()
        except Exception as error:  # the checkpoint matters more
            reason = f"the rank has met the error {error!r}"
            if not self._has_warned:
                self._has_warned = True
                log.warning("the model of this job gets no frozen parameters, files or moving average: %r", error)
        missing = [name for name in tensors.frozen if name not in saved]
        left_out = f"warning: the model lacks the frozen {name_some(missing)}, because {reason}" if missing else ""
        return Additions(layout=FolderLayout(notes=[f"it has only the tensors, because {reason}"]), left_out=left_out)
