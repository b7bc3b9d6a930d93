"""Recognizes the files with passwords and keys. storage/credentials.c has the same rules."""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path

_KEY_BYTES_MAX = 16384
_FOLDERS = re.compile(r"\.(ssh|aws|azure|gnupg|kube|kaggle)")
_FILES = re.compile(
    r".*\.env|\.env[._-].*|\.envrc|[._]netrc|\.(git-credentials|pypirc|npmrc|pgpass|s3cfg)|\.?credentials(\.json)?"
    r"|client_secret.*\.json|kaggle\.json|rclone\.conf|secrets\.(toml|json|ya?ml)|stored_tokens|.*\.(p12|pfx|ppk)"
)
_TEMPLATES = re.compile(r".*[._-](example|sample|template|dist)(\.env)?")
_MAY_BE_KEYS = re.compile(r"\.?[^.]+|.*\.(pem|key|json|asc)")


def _is_private_key(path: Path) -> bool:
    with suppress(OSError):  # Reading it for the job reports that.
        if not path.is_symlink() and path.is_file() and path.stat().st_size <= _KEY_BYTES_MAX:
            text = path.read_bytes().partition(b"\0")[0]
            return b"-----BEGIN" in text and b" PRIVATE KEY" in text
    return False


def are_in(path: Path, is_folder: bool) -> bool:
    """Returns whether a file or a folder has the name of credentials, or whether it is a private key."""
    if is_folder:
        return bool(_FOLDERS.fullmatch(path.name))
    if _FILES.fullmatch(path.name):
        return not _TEMPLATES.fullmatch(path.name)
    if path.as_posix().endswith(("/huggingface/token", ".huggingface/token")):
        return True
    return bool(_MAY_BE_KEYS.fullmatch(path.name)) and _is_private_key(path)
