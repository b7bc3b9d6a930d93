"""What torch expects of a process group, apart from its operations.

Before torch 2.14, Python cannot subclass its ``Backend``. So a group is a subclass of ``ProcessGroup``, and answers
the questions that torch would pass on to a backend.
"""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import torch

from nexus.torch.backend.work import dist
from nexus.torch.core.rank import TORCH_VERSION

NAME = "nexus"
DEVICES = ("cpu", "cuda")

#: Keeps the Python objects of groups and stores alive. torch's C++ code keeps only the C++ half of such an object.
kept_alive: set[Any] = set()


if TORCH_VERSION >= (2, 14):

    class _Backend(dist.BackendBase if TORCH_VERSION >= (2, 16) else dist._Backend):  # type: ignore[misc]
        """A backend that runs no operation, for C++ code such as the flight recorder, which asks a group's backend."""

        options: Any = None

        def getBackendName(self) -> str:
            return NAME


class BaseGroup(dist.ProcessGroup):  # type: ignore[misc]
    """A process group in Python that also acts as its own backend. A subclass adds the operations."""

    supports_splitting = False
    supports_coalescing = False
    supports_shrinking = False
    supports_time_estimate = False
    options = None

    def __init__(self, store: Any, rank: int, size: int):
        """Sets up a group of ``size`` ranks with torch's key-value ``store``. Adds a stub backend from torch 2.14."""
        super().__init__(rank, size)
        self._store = store
        self._name = ""
        self._description = ""
        if TORCH_VERSION >= (2, 14):
            self._backend = _Backend(rank, size)
            backend_type = dist.ProcessGroup.BackendType.CUSTOM
            for device in self._device_types:
                self._register_backend(device, backend_type, self._backend)
            self._set_default_backend(backend_type)
            self._publish_timeout(dist.default_pg_timeout)
        kept_alive.add(self)

    def _publish_timeout(self, timeout: timedelta) -> None:
        """Puts the timeout into the options, where torch reads it for the groups that it derives from this group."""
        if TORCH_VERSION >= (2, 14):
            self.options = _Backend.Options(NAME, timeout)
            self._backend.options = self.options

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

    # C++ calls the methods above. Python uses these names.
    group_name = property(getGroupName)
    group_desc = property(getGroupDesc)
    _set_group_name = setGroupName
    _set_group_desc = setGroupDesc

    @property
    def _device_types(self) -> list[torch.device]:
        return [torch.device(name) for name in DEVICES]

    def get_backend(self, device: torch.device) -> BaseGroup:
        """Returns the group itself, which acts as its own backend for every device."""
        return self

    _get_backend = get_backend

    def get_group_store(self) -> Any:
        return self._store

    def supports_tensor_alloc(self, device: torch.device) -> bool:
        return False

    def _set_sequence_number_for_group(self) -> None:
        """Does nothing. torch may call it on a new group, but the communicator numbers its calls by itself."""

    def shutdown(self) -> None:
        """Lets the group be collected. ``destroy_process_group`` calls this method.

        As with gloo, the group works for as long as the script refers to it.
        """
        kept_alive.discard(self)
