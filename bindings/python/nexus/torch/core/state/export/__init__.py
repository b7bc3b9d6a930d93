"""What a checkpoint has only for ``nexus job model``: frozen parameters, a folder's files, and a moving average."""

from nexus.torch.core.state.export.contents import FROZEN_BYTES_MAX, Additions, Export, follow
from nexus.torch.core.state.export.folder import is_processor

__all__ = ["FROZEN_BYTES_MAX", "Additions", "Export", "follow", "is_processor"]
