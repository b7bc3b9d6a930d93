"""Refuses a Python that is older than 3.10. A worker gives the package to each rank, so any Python 3 may run this."""

import atexit
import json
import os
import sys


def make_error() -> ImportError:
    """Returns the error. If it ends a rank, ``nexus job show`` has its text (actors/executor/process/error_file.h)."""
    error = ImportError(
        "Nexus needs Python 3.10 or newer, and {} is {}.{}: use a newer one. A job gets one with "
        "requirements or an image".format(sys.executable, *sys.version_info)
    )

    def show() -> None:
        if getattr(sys, "last_value", None) is error and "NEXUS_TASK_FILE" in os.environ:
            with open(os.environ["NEXUS_TASK_FILE"] + ".error", "w") as file:
                json.dump({"message": str(error)}, file)

    atexit.register(show)
    return error
