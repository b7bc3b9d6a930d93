"""Stores how this user reaches a cluster, in the files of ``nexus login`` (cli/access/login.c)."""

from __future__ import annotations

import getpass
import hashlib
import json
import os
import re
import ssl
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Any

import httpx

from nexus import _durable_file
from nexus._client import cluster_access, proxy
from nexus._client.authority_file import BLOCK
from nexus._client.documents import Document, read_text
from nexus.api import CallerInfo
from nexus.client import Client
from nexus.errors import Denied, Error, Exists, Invalid, Unavailable

_VERSION = 0xA0  # the tag of the optional first field of a certificate
_OTHER_MASTER = 2.0  # seconds; a firewall may hide it


def _split(data: bytes) -> list[tuple[bytes, bytes]]:
    """Returns the header and the content of each element of DER. It refuses the freedoms of BER, with which OpenSSL
    could find another key in a certificate than this module does."""
    elements = []
    while data:
        tag, first = data[:2]
        start = 2 + max(first - 0x80, 0)
        end = start + (first if first < 0x80 else int.from_bytes(data[2:start], "big"))
        if tag & 0x1F == 0x1F or first == 0x80 or end > len(data):
            raise ValueError("this is not DER")
        elements.append((data[:start], data[start:end]))
        data = data[end:]
    return elements


def find_fingerprint(pem: str) -> str:
    """Returns the SHA-256 of the public key in the last certificate, as cli/client/server_authority.h does."""
    try:
        certificate = ssl.PEM_cert_to_DER_cert([*BLOCK.finditer(pem)][-1][0])
        fields = _split(_split(_split(certificate)[0][1])[0][1])
        return hashlib.sha256(b"".join(fields[5 + (fields[0][0][0] == _VERSION)])).hexdigest()
    except (ValueError, IndexError):
        raise Invalid("the certificate of the authority is damaged") from None


def _fetch_authority(url: str) -> str:
    """Returns the last certificate that a master sends. The answer proves nothing."""
    options = proxy.make_options([url], httpx.HTTPTransport, verify=False)
    try:
        with httpx.Client(timeout=10, **options) as client, client.stream("GET", f"{url}/livez") as answer:
            connection: Any = answer.extensions["network_stream"].get_extra_info("ssl_object")
            last = connection.get_unverified_chain()[-1]
    except httpx.TransportError as error:
        used = proxy.find(url)
        raise Unavailable(
            used.explain(url, error) if used else f"cannot connect to {url}: {str(error) or type(error).__name__}"
        ) from None
    return ssl.DER_cert_to_PEM_cert(last) if isinstance(last, bytes) else str(last.public_bytes())


def _read_former_token(folder: Path, url: str, fingerprint: str) -> str:
    """Returns the stored token. Raises if the folder has the access to another cluster, which would be lost."""
    if not (folder / "client.yaml").exists():
        return ""
    saved = Document(read_text(folder / "client.yaml", "configuration"))
    endpoints = saved.texts("endpoints")
    is_same = not endpoints or url.lower() in map(str.lower, endpoints)
    with suppress(Error, IndexError):
        is_same |= find_fingerprint(read_text(folder / saved.texts("authority")[0], "authority")) == fingerprint
    if not is_same:
        raise Exists(
            f"{folder / 'client.yaml'} has the access to another cluster, {endpoints[0]}: delete that file, or "
            "name another folder in NEXUS_DIR"
        )
    return "".join(saved.texts("token"))


def _confirm(url: str, found: str, expected: str | None) -> None:
    if expected is not None:
        if expected != found:
            raise Denied(
                f"{url} has an authority with another fingerprint, {found}: this is another cluster, or the "
                "connection is intercepted"
            )
    elif not _has_user():
        raise Invalid(
            f"{url} has an authority with the fingerprint {found}. If this is right, give it as the fingerprint"
        )
    elif (
        not input(
            f"The authority of {url} has this fingerprint:\n  {found}\nIs it the one that your administrator "
            "has given you? [y/N] "
        )
        .lower()
        .startswith("y")
    ):
        raise Denied("the authority is not trusted: nothing is stored")


def _has_user() -> bool:
    return "ipykernel" in sys.modules or sys.stdin.isatty()


def _ask_cluster(url: str, token: str, folder: Path) -> tuple[CallerInfo, list[str]]:
    """Returns the user, and the masters that this machine reaches."""
    with Client(url, token=token, dir=folder, patience=10) as cluster:
        caller, endpoints, others = cluster.get_caller(), [url], []
        with suppress(Error):
            others = [master.api for master in cluster.get_cluster_status().masters if master.api not in ("", url)]
    for other in others:
        with suppress(Error), Client(other, token=token, dir=folder, patience=_OTHER_MASTER) as cluster:
            cluster.get_caller()
            endpoints.append(other)
    return caller, endpoints


def login(
    url: str, *, token: str | None = None, fingerprint: str | None = None, dir: str | os.PathLike[str] | None = None
) -> CallerInfo:
    """Stores the address of a cluster and your token, as ``nexus login`` does. Then ``Client()`` needs no arguments.

    url: ``https://HOST:PORT`` of a master.
    token: None: ask for it, or read standard input. An empty one keeps the stored one.
    fingerprint: What ``nexus fingerprint`` prints for the administrator. None: show the master's, and ask.
    dir: Store it in this folder, for ``Client(dir=...)``. None: ``NEXUS_DIR``, or the context in use.

    Returns your name and your role. The token is sent only to a master whose authority has the fingerprint.
    """
    if not cluster_access.is_endpoint(url):
        raise Invalid(f'endpoint "{url}": expected https://HOST:PORT')
    expected = fingerprint and fingerprint.strip().lower().removeprefix("sha256:").replace(":", "")
    if expected is not None and not re.fullmatch("[0-9a-f]{64}", expected):
        raise Invalid(f'fingerprint: expected 64 hex digits, found "{fingerprint}"')
    url, folder = url.rstrip("/"), Path(dir or os.environ.get("NEXUS_DIR") or cluster_access.find_context_dir())
    authority = _fetch_authority(url)
    former = _read_former_token(folder, url, found := find_fingerprint(authority))
    _confirm(url, found, expected)
    if token is None:
        token = getpass.getpass("Token: ") if _has_user() else sys.stdin.readline()
    if not (token := cluster_access.clean_token(token) or former):
        raise Invalid("no token was given")
    folder.mkdir(0o700, parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=folder) as name:  # an earlier login stays until this one has succeeded
        trial = Path(name)
        (trial / "authority.pem").write_text(authority)
        (trial / "client.yaml").touch(0o600)
        (trial / "client.yaml").write_text("authority: authority.pem\n")
        caller, endpoints = _ask_cluster(url, token, trial)
        (trial / "client.yaml").write_text(
            f"endpoints: {json.dumps(endpoints)}\ntoken: {json.dumps(token)}\nauthority: authority.pem\n"
        )
        for file in "authority.pem", "client.yaml":
            _durable_file.replace(trial / file, folder / file)
    return caller
