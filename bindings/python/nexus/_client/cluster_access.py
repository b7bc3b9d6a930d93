"""Finds a cluster as the ``nexus`` command does: arguments, environment, configuration file."""

from __future__ import annotations

import logging
import os
import re
import ssl
from dataclasses import dataclass
from pathlib import Path

import httpx

from nexus._client.documents import Document, read_text
from nexus._client.authority_file import Identity, Trust
from nexus.errors import Denied, Invalid, NotFound

TRUE = ("true", "yes", "on")
USE_CERTIFICATE = "certificate"
"""A bearer token that means: the client certificate says who this is."""
File = str | os.PathLike[str] | None


@dataclass
class Access:
    """How to reach a cluster."""

    endpoints: list[str]
    """https://HOST:PORT of each master."""
    token: str
    trust: ssl.SSLContext
    follower: Trust | None = None
    """Keeps the context up to date, unless the user has made that."""


def _variable(name: str) -> str:
    return os.environ.get(name, "")


def is_endpoint(text: str) -> bool:
    try:
        return text.lower().startswith("https://") and bool(httpx.URL(text).host)
    except httpx.InvalidURL:
        return False


def _read_file(path: Path) -> Document:
    document = Document(read_text(path, "configuration"))
    if document.problem:
        raise Invalid(f"{path}: {document.problem}")
    return document


def _check_owner(folder: Path) -> None:
    """Another user could have put ./nexus-cluster into a folder that several people use, to get the
    tokens and files that clients send."""
    file = folder / "client.yaml"
    if hasattr(os, "geteuid") and file.stat().st_uid not in (0, os.geteuid()):
        raise Denied(f"{file} belongs to another user, and would get what you send: to use this cluster, "
                     f'pass dir="{folder}"; to use another one, set NEXUS_CONTEXT')


def find_context_dir() -> Path:
    """Returns the folder of the context in use, which may not exist."""
    base, context = Path.home() / ".config/nexus", _variable("NEXUS_CONTEXT")
    if context:
        return base if context == "default" else base / context
    used = base / "current"  # a link that "nexus context use" writes
    return used if used.is_symlink() else base


def _find_dir(chosen: str | None) -> Path | None:
    named, local = chosen or _variable("NEXUS_DIR"), Path("nexus-cluster")
    if named:
        return Path(named)
    if _variable("NEXUS_CONTEXT"):
        return find_context_dir()
    if (local / "client.yaml").exists():
        _check_owner(local)
        return local
    folder = find_context_dir()
    return folder if (folder / "client.yaml").exists() else None


def clean_token(text: str) -> str:
    """Returns the token without the white space around it. An error does not show it."""
    token = text.removeprefix("\ufeff").strip(" \t\r\n")
    if len(token) > 255 or not token.isprintable():
        raise Invalid("the token has a line break or a control character inside, or is too long: copy it again")
    return token


def _identity(certificate: File, key: File, folder: Path = Path()) -> Identity | None:
    if key and not certificate:
        raise Invalid(f"the key {key} has no certificate: name that too")
    return Identity(str(folder.absolute() / certificate),
                    str(folder.absolute() / (key or certificate))) if certificate else None


def _find_caller(token: str | None, certificate: File, key: File, saved: Document,
                 folder: Path | None) -> tuple[str, Identity | None]:
    """An argument replaces a variable, and both replace the file. Between equals the token counts."""
    places = [(token, certificate, key, Path()),
              (_variable("NEXUS_TOKEN"), _variable("NEXUS_CLIENT_CERTIFICATE"), _variable("NEXUS_CLIENT_KEY"), Path()),
              ("".join(saved.texts("token")), "".join(saved.texts("certificate")), "".join(saved.texts("key")),
               folder or Path())]
    for text, its_certificate, its_key, base in places:
        if text:
            return clean_token(text), None
        if identity := _identity(its_certificate, its_key, base):
            return USE_CERTIFICATE, identity
    return "", None


def _is_stored(authority: str, folder: Path | None) -> bool:
    """Returns whether this is the authority.pem beside client.yaml, and not a link to another one's file."""
    try:
        return folder is not None and os.path.samestat(os.stat(authority), os.lstat(folder / "authority.pem"))
    except OSError:
        return False


def find(endpoint: str | None, token: str | None, authority: str | os.PathLike[str] | None,
         dir: str | os.PathLike[str] | None, system_authorities: bool,
         verify: ssl.SSLContext | None, certificate: File = None, key: File = None) -> Access:
    """Finds the cluster. Raises :class:`NotFound` if none is configured, and :class:`Invalid` if
    its configuration is wrong."""
    endpoint = endpoint or _variable("NEXUS_API_ENDPOINT") or _variable("LOOMOS_API_ENDPOINT")
    folder = _find_dir(os.fspath(dir) if dir else None)
    saved = _read_file(folder / "client.yaml") if folder else Document("{}")
    endpoints = re.findall(r"[^,\s]+", endpoint or ",".join(saved.texts("endpoints")))
    if not endpoints:
        raise NotFound("no cluster is configured: ./nexus-cluster/client.yaml does not exist; start "
                       "a cluster with nexus up, log in with nexus login, or name one with dir= or endpoint=")
    wrong = [text for text in endpoints if not is_endpoint(text)]
    endpoints = [text for text in endpoints if text not in wrong]
    if not endpoints:
        raise Invalid(f'endpoint "{wrong[0]}": expected https://HOST:PORT')
    for text in wrong:
        logging.getLogger("nexus").warning('endpoint "%s" is left out: expected https://HOST:PORT', text)
    authority = named = os.fspath(authority or _variable("NEXUS_AUTHORITY") or "")
    if not authority and folder and saved.texts("authority"):
        authority = str(folder / saved.texts("authority")[0])  # an absolute path replaces the folder
    system_authorities = system_authorities or "".join(saved.texts("system_authorities")).lower() in TRUE
    endpoints = [text.rstrip("/") for text in endpoints]
    token, identity = _find_caller(token, certificate, key, saved, folder)
    if verify:
        if identity:
            identity.load(verify)
        return Access(endpoints, token, verify)
    follower = Trust(authority and os.path.abspath(authority), system_authorities, identity,
                     not named and _is_stored(authority, folder))
    return Access(endpoints, token, follower.context, follower)
