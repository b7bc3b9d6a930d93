"""What torch expects of a process group, apart from its operations.

Python cannot subclass torch's ``Backend``. So a group is a subclass of ``ProcessGroup``, and answers the questions that
torch would pass on to a backend.
"""

from __future__ import annotations

from typing import Any

import torch

from nexus.torch.backend.work import dist

NAME = "nexus"
DEVICES = ("cpu", "cuda")

#: C++ keeps only its own half of groups and stores.
kept: set[Any] = set()


class BaseGroup(dist.ProcessGroup):  # type: ignore[misc]
    supports_splitting = supports_coalescing = supports_shrinking = supports_time_estimate = False
    options = None

    def __init__(self, store: Any, rank: int, size: int):
        super().__init__(rank, size)
        self._store = store
        self._name = self._description = ""
        kept.add(self)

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

    def _get_backend(self, device: torch.device) -> BaseGroup:
        return self

    def get_group_store(self) -> Any:
        return self._store

    def supports_tensor_alloc(self, device: torch.device) -> bool:
        return False

    def _set_sequence_number_for_group(self) -> None:
        pass

    def shutdown(self) -> None:
        """``destroy_process_group`` calls it. As with gloo, the group works for as long as the script refers to it."""
        kept.discard(self)
