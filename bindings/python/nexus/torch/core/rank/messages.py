"""What Nexus tells the users of a training script."""

from __future__ import annotations

import logging

log = logging.getLogger("nexus")


def show_log() -> None:
    """Makes the log messages of Nexus visible. If the script has set up logging, they go to its handlers."""
    if log.level == logging.NOTSET:
        log.setLevel(logging.INFO)
    if not log.hasHandlers():
        handler = logging.StreamHandler()
        handler.setFormatter(logging.Formatter("nexus: %(message)s"))
        log.addHandler(handler)
        log.propagate = False
