"""The base of the generated records (api.py), and the readers of answers."""

from __future__ import annotations

import json
import logging
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Any, ClassVar, Protocol, TypeVar
from urllib.parse import quote as _quote

from nexus.errors import Invalid

R = TypeVar("R", bound="Record")
C = TypeVar("C", bound="Content")


class Response(Protocol):
    """What the readers use of an ``httpx.Response``."""

    @property
    def content(self) -> bytes: ...

    @property
    def headers(self) -> Mapping[str, str]: ...


def quote(text: str) -> str:
    """Escapes a name for a path. Keys of the key-value store may contain slashes."""
    if not text:
        raise Invalid("expected a name or an ID, found an empty text")
    if any(part in ("", ".", "..") for part in text.split("/")):
        raise Invalid(f"{text!r} can't be a name: between slashes it needs more than dots")
    return _quote(text)


def check_empty(values: Mapping[str, Any], refused: Collection[str] = ()) -> None:
    """Warns of an empty text, also in a list. It usually comes from a variable that is not set.

    refused: the names with which it would do harm."""
    for name, value in values.items():
        if "" in (value if isinstance(value, (list, tuple)) else [value]):
            text = f"{name}: found an empty text; give a value, or leave the argument out"
            if name in refused:
                raise Invalid(text)
            logging.getLogger("nexus").warning("%s", text)


def read_json(response: Response) -> Any:
    return json.loads(response.content)


def read_text(response: Response) -> str:
    return response.content.decode("utf-8", "replace")


def read_bytes(response: Response) -> bytes:
    return response.content


class Record:
    """A record of the API. Its subclasses are dataclasses."""

    __dataclass_fields__: ClassVar[dict[str, Any]]
    #: How to read the fields that JSON has no type for: other records and bytes.
    _converters: ClassVar[Mapping[str, Callable[[Any], Any]]] = {}

    @classmethod
    def from_json(cls: type[R], values: Mapping[str, Any]) -> R:
        """Makes a record from decoded JSON. Fields of a newer master are left out, and those that
        an older one doesn't send have their default."""
        known = {}
        for name, value in values.items():
            field = cls.__dataclass_fields__.get(name)
            if field is None:
                continue
            convert = cls._converters.get(name)
            if convert and isinstance(value, list):
                value = [convert(item) for item in value]
            elif convert:
                value = convert(value)
            elif field.default == 0 and isinstance(value, str):
                value = int(value)  # integers above 2**63 are sent as text
            known[name] = value
        return cls(**known)

    @classmethod
    def read(cls: type[R], response: Response) -> R:
        return cls.from_json(read_json(response))


@dataclass
class Content:
    """An answer that is not JSON: the body is ``data``, and headers are the other fields."""

    data: bytes = b""

    _headers: ClassVar[Mapping[str, str]] = {}

    @classmethod
    def read(cls: type[C], response: Response) -> C:
        values: dict[str, Any] = {}
        for name, header in cls._headers.items():
            text = response.headers.get(header, "").strip('"')
            kind = type(getattr(cls, name))
            values[name] = text == "true" if kind is bool else kind(text or kind())
        return cls(response.content, **values)
