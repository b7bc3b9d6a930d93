"""Which masters a client trusts, and which certificate it shows them.

When the cluster's root rotates, the client follows as the command does (cli/client/authority_file.h).
"""

from __future__ import annotations

import base64
import binascii
import contextlib
import os
import re
import ssl
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from nexus import _durable_file
from nexus._client import text_file
from nexus.errors import Error, Invalid, NotFound

BLOCK = re.compile(r"-----BEGIN CERTIFICATE-----([A-Za-z0-9+/=\s]*)-----END CERTIFICATE-----", re.ASCII)
ISSUER = re.compile(rb"Nexus cluster ([0-9a-f]{16})")  # it comes before the subject


def _read(path: str, what: str) -> str:
    try:
        with open(path, "rb") as file:
            return file.read(1 << 20).decode("latin-1")
    except OSError as error:
        kind = NotFound if isinstance(error, FileNotFoundError) else Invalid
        raise kind(f"cannot read the {what} {path}: {error.strerror}") from None


def _check_pem(path: str, label: str, what: str) -> None:
    text = _read(path, what)
    if label in text:
        return
    advice = (
        "; convert PKCS #12 with openssl pkcs12 -in FILE -out NEW.pem, and DER with openssl x509 or "
        "openssl pkey -inform der -in FILE -out NEW.pem"
        if text.startswith("\x30")
        else f"; {text_file.EXPECTED}"
        if "\0" in text
        else ""
    )
    raise Invalid(f"{path} has no {what} in PEM form{advice}")


@dataclass(frozen=True)
class Identity:
    """The PEM files of a client certificate, which may be the same file."""

    certificate: str
    key: str

    def load(self, context: ssl.SSLContext) -> None:
        """Makes the context show the certificate."""
        asked = False

        def password() -> str:  # without it, OpenSSL would wait at the terminal
            nonlocal asked
            asked = True
            if given := os.environ.get("NEXUS_KEY_PASSWORD"):
                return given
            raise Invalid(f"the key in {self.key} is encrypted: set NEXUS_KEY_PASSWORD")

        _check_pem(self.certificate, "CERTIFICATE-----", "certificate")
        _check_pem(self.key, "PRIVATE KEY-----", "private key")
        try:
            context.load_cert_chain(self.certificate, self.key, password)
        except OSError as error:
            if getattr(error, "reason", None) in ("KEY_VALUES_MISMATCH", "NO_CERTIFICATE_ASSIGNED"):
                raise Invalid(
                    f"the key in {self.key} does not belong to the first certificate in {self.certificate}"
                ) from None
            if asked:
                raise Invalid(f"the password of the key in {self.key} is wrong") from None
            raise Invalid(
                f"the certificate in {self.certificate} or the key in {self.key} is damaged; copy them again: {error}"
            ) from None


def _certificates(text: str) -> list[tuple[str, str]]:
    """Returns each certificate, after the name of the cluster's authority that has signed it, or ""."""
    found = []
    for block in BLOCK.finditer(text):
        with contextlib.suppress(binascii.Error):
            issuer = ISSUER.search(base64.b64decode(block[1]))
            found.append((issuer[1].decode() if issuer else "", block[0] + "\n"))
    return found


def _replace(path: str, text: str) -> None:
    """Keeps the owner and the mode. Other processes may read or replace the file meanwhile."""
    path = os.path.realpath(path)
    old = os.stat(path)
    descriptor, beside = tempfile.mkstemp(dir=os.path.dirname(path), prefix="authority.pem.")
    try:
        with open(descriptor, "w") as file:
            if old.st_uid != os.fstat(descriptor).st_uid:
                os.chown(beside, old.st_uid, old.st_gid)
            os.chmod(beside, old.st_mode & 0o777)
            file.write(text)
        _durable_file.replace(beside, path)
    finally:
        Path(beside).unlink(missing_ok=True)


class Trust:
    """Makes a TLS context that uses the newest files and authorities for each new connection.

    stored: The authority belongs to a login, so it is updated. Another file is only read.
    """

    def __init__(self, authority: str, system_authorities: bool, identity: Identity | None, stored: bool):
        if not authority and not system_authorities:
            raise Invalid(
                "no trusted certificates are configured: pass authority=FILE with the "
                "masters' api-cert.pem or the authority that signed them, or "
                "system_authorities=True"
            )
        self.stored = stored
        self._authority, self._system_authorities, self._identity = authority, system_authorities, identity
        self._files = [authority, *([identity.certificate, identity.key] if identity else [])]
        self._learned = ""  # replaces the file, until that changes
        self._versions = self._find_versions()
        self._current = self.context = self._make_context()
        # A context cannot forget an authority, and httpx keeps the one that it was given.
        for method in ("wrap_socket", "wrap_bio"):
            setattr(self.context, method, self._with_current(method))

    def _with_current(self, method: str) -> Any:
        def wrap(*arguments: Any, **options: Any) -> Any:
            self._reload()
            return getattr(ssl.SSLContext, method)(self._current, *arguments, **options)

        return wrap

    def _find_versions(self) -> list[tuple[int, int] | None]:
        def version(path: str) -> tuple[int, int] | None:
            try:
                status = os.stat(path)
            except OSError:
                return None
            return status.st_ino, status.st_mtime_ns

        return [version(path) for path in self._files]

    def _make_context(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # trust a certificate without its issuer
        if self._system_authorities:
            context.load_default_certs()
        try:
            if self._learned:
                context.load_verify_locations(cadata=self._learned)
            elif self._authority:
                context.load_verify_locations(self._authority)
        except OSError as error:
            raise Invalid(f"cannot read certificates from {self._authority}: {error}") from None
        if self._identity:
            self._identity.load(context)
        return context

    def _reload(self) -> None:
        versions = self._find_versions()
        if versions == self._versions:
            return
        if versions[0] and versions[0] != self._versions[0]:
            self._learned = ""
        self._versions = versions
        with contextlib.suppress(Error):  # a renewal may have written only one of its files so far
            self._current = self._make_context()

    def _trusted(self) -> list[tuple[str, str]]:
        try:
            return _certificates(self._learned or _read(self._authority, "authority"))
        except Error:
            return []

    def is_behind(self, header: str) -> bool:
        """Returns whether X-Nexus-Authorities has a new authority, or retires the one that signed so far."""
        known = [name for name, _ in self._trusted() if name]
        words = header.split()
        return bool(known) and (
            f"-{known[-1]}" in words or any(word not in known for word in words if not word.startswith("-"))
        )

    def learn(self, pem: str) -> None:
        """Replaces the cluster's certificates by those in the text."""
        new = [text for name, text in _certificates(pem) if name]
        if not new:
            return
        self._learned = "".join([*(text for name, text in self._trusted() if not name), *new])
        if self.stored:
            with contextlib.suppress(OSError, Error):  # this process follows even so
                if "PRIVATE KEY-----" not in _read(self._authority, "authority"):
                    _replace(self._authority, self._learned)
        with contextlib.suppress(Error):
            self._current = self._make_context()
