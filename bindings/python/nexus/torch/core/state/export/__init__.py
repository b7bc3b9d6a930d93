"""What a checkpoint has only for ``nexus job model``: frozen parameters, a folder's files, and a moving average."""

from nexus.torch.core.state.export.contents import FROZEN_BYTES_MAX, ExportAdditions, Exporter, register_source
from nexus.torch.core.state.export.folder import is_processor

__all__ = ["FROZEN_BYTES_MAX", "ExportAdditions", "Exporter", "is_processor", "register_source"]
