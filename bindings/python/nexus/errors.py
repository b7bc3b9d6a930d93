"""The exceptions of the package: one class for each kind of error in ``nexus_error.h``."""

from __future__ import annotations

from nexus._printable import escape


class Error(Exception):
    """An operation of Nexus has failed. The text says what failed and what to do."""

    def __str__(self) -> str:
        return escape(super().__str__())  # it may quote users and ranks


class Invalid(Error, ValueError):
    """The input is wrong and will stay wrong."""


class NoAggregators(Invalid):
    """The call needs aggregators, and the job has none."""

    #: libnexus has no code of its own for it. CONTRIBUTOR_NEEDS_AGGREGATORS has these words.
    WORDS = " has no aggregators: "


class NotFound(Error, LookupError):
    """There is no such job, worker, file or group."""


class Exists(Error):
    """It already exists."""


class Denied(Error, PermissionError):
    """The key, the token or its role does not allow this."""


class Conflict(Error):
    """It was changed meanwhile: read it again, then retry."""


class Exhausted(Error):
    """A limit is reached: memory, disk, queue or quota."""


class Unavailable(Error, ConnectionError):
    """There is no leader or no connection: retry later."""


class Deadline(Error, TimeoutError):
    """There was no answer in time, so the result is unknown."""


class Corrupt(Error):
    """Stored data is damaged."""


class IoError(Error):
    """The operating system has reported an error."""


class Cancelled(Error):
    """The operation was cancelled."""


class Removed(Error):
    """This node was removed from its cluster."""


class Duplicate(Error):
    """Another process uses the key of this node."""


#: The classes by the names of their codes, in the order of ``nexus_code_t``.
_CODES: dict[str, type[Error]] = {
    "invalid": Invalid, "not_found": NotFound, "exists": Exists, "denied": Denied,
    "conflict": Conflict, "exhausted": Exhausted, "unavailable": Unavailable, "deadline": Deadline,
    "corrupt": Corrupt, "io": IoError, "cancelled": Cancelled, "removed": Removed,
    "duplicate": Duplicate}


#: Their exit codes, in the same order: see the reference.
_EXIT_CODES = (65, 66, 73, 77, 75, 75, 69, 75, 70, 74, 75, 79, 80)


def exit_code(error: Error) -> int:
    """Returns the exit code of a program that ends with this error."""
    return next((code for kind, code in zip(_CODES.values(), _EXIT_CODES) if isinstance(error, kind)), 70)


def from_code(code: int, text: str) -> Error:
    """Returns the exception for a ``nexus_code_t``."""
    kind = dict(enumerate(_CODES.values(), 1)).get(code, Error)
    return NoAggregators(text) if kind is Invalid and NoAggregators.WORDS in text else kind(text)


def from_name(name: str, text: str) -> Error:
    """Returns the exception for the name of a code, as the masters send it."""
    return _CODES.get(name, Error)(text)
