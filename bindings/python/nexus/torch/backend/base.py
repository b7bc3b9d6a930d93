"""What torch expects of a process group, apart from its operations.

Before torch 2.14, Python cannot subclass its ``Backend``. So a group is a subclass of ``ProcessGroup``, and answers the
questions that torch would pass on to a backend.
"""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import torch

from nexus.torch.backend.work import dist
from nexus.torch.core.rank import TORCH_VERSION

NAME = "nexus"
DEVICES = ("cpu", "cuda")

#: C++ keeps only its own half of groups and stores.
kept: set[Any] = set()


if TORCH_VERSION >= (2, 14):

    class _Backend(dist.BackendBase if TORCH_VERSION >= (2, 16) else dist._Backend):  # type: ignore[misc]
        """C++ code such as the flight recorder does not ask a group, but its backend. This one runs no operation."""

        options: Any = None

        def getBackendName(self) -> str:
            return NAME


class BaseGroup(dist.ProcessGroup):  # type: ignore[misc]
    supports_splitting = supports_coalescing = supports_shrinking = supports_time_estimate = False
    options = None

    def __init__(self, store: Any, rank: int, size: int):
        super().__init__(rank, size)
        self._store = store
        self._name = self._description = ""
        if TORCH_VERSION >= (2, 14):
            self._backend, kind = _Backend(rank, size), dist.ProcessGroup.BackendType.CUSTOM
            for device in self._device_types:
                self._register_backend(device, kind, self._backend)
            self._set_default_backend(kind)
            self._show_timeout(dist.default_pg_timeout)
        kept.add(self)

    def _show_timeout(self, timeout: timedelta) -> None:
        """torch reads it from the options, for the groups that it derives from this one."""
        if TORCH_VERSION >= (2, 14):
            self.options = self._backend.options = _Backend.Options(NAME, timeout)

    def getBackendName(self) -> str:
        return NAME

    def getGroupName(self) -> str:
        return self._name

    def setGroupName(self, name: str) -> None:
        self._name = name

    def getGroupDesc(self) -> str:
        return self._description

    def setGroupDesc(self, description: str) -> None:
        self._description = description

    # C++ calls the methods above, Python these.
    group_name, _set_group_name = property(getGroupName), setGroupName
    group_desc, _set_group_desc = property(getGroupDesc), setGroupDesc

    @property
    def _device_types(self) -> list[torch.device]:
        return [torch.device(name) for name in DEVICES]

    def get_backend(self, device: torch.device) -> BaseGroup:
        return self

    _get_backend = get_backend

    def get_group_store(self) -> Any:
        return self._store

    def supports_tensor_alloc(self, device: torch.device) -> bool:
        return False

    def _set_sequence_number_for_group(self) -> None:
        pass

    def shutdown(self) -> None:
        """``destroy_process_group`` calls it. As with gloo, the group works for as long as the script refers to it."""
        kept.discard(self)
