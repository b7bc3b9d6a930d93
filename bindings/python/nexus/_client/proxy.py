"""Which connections to masters use the proxy that the environment names.

The rules are those of transport/connect/proxy.h. httpx has other ones, so it does not read the environment.
"""

from __future__ import annotations

import base64
import ipaddress
import os
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import unquote_to_bytes

import httpx

PROXIES = ("https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY")
EXEMPTIONS = ("no_proxy", "NO_PROXY")
THIS_MACHINE = "localhost 127.0.0.0/8 0.0.0.0 ::1 ::"
_HOST_PORT = re.compile(r"(?:\[([\w.%-]*:[\w.:%-]*)\]|([\w.-]+))(?::0*(\d{1,5}))?|([\w.:%-]+)", re.ASCII)


def _read_address(host: str) -> int | None:
    """Returns the 128 bits of an address, IPv4 mapped to IPv6; None for a name."""
    try:
        if ":" in host:
            return int(ipaddress.IPv6Address(host.partition("%")[0]))
        return 0xFFFF << 32 | int(ipaddress.IPv4Address(host))
    except ValueError:
        return None


def _read_host_port(text: str) -> tuple[str, int]:
    """Reads HOST[:PORT]. Returns the port 0 if there is none, and no host if the text is malformed."""
    match = _HOST_PORT.fullmatch(text)
    if not match or (match[3] and not 0 < int(match[3]) < 1 << 16):
        return "", 0
    if not match[2] and _read_address(match[1] or match[4]) is None:
        return "", 0
    return match[1] or match[2] or match[4], int(match[3] or 0)


def _entry_has(entry: str, host: str, port: int) -> bool:
    text, slash, bits = entry.removeprefix("*").removeprefix(".").partition("/")
    listed, listed_port = _read_host_port(text)
    if not listed or listed_port not in (0, port):
        return entry == "*"
    address, network = _read_address(host), _read_address(listed)
    if address is None:
        domain = listed.lower().removesuffix(".")
        return bool(domain) and not slash and f".{host.lower().removesuffix('.')}".endswith(f".{domain}")
    if network is None or (slash and not re.fullmatch("0*[0-9]{1,3}", bits)):
        return False
    free = (128 if ":" in listed else 32) - int(bits) if slash else 0
    return free >= 0 and address >> free == network >> free


def list_has(entries: str, host: str, port: int) -> bool:
    """Returns whether a list as in no_proxy has this host, which has no brackets."""
    return any(_entry_has(entry, host, port) for entry in re.findall("[^, \t\r\n]+", entries))


@dataclass(frozen=True)
class Proxy:
    """A proxy, and the variable that names it."""

    variable: str
    scheme: str
    host: str  # empty: the URL is malformed
    port: int
    credentials: bytes = field(repr=False)  # USER:PASSWORD, or empty

    @property
    def name(self) -> str:
        return self.host and (f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}")

    def explain(self, endpoint: str, error: httpx.TransportError) -> str:
        """Returns the text of an error, which has no password."""
        advice = "to connect directly, add"
        if isinstance(error, httpx.ProxyError):  # it has refused; httpx does not keep the status
            login = (
                "check the user and the password in its URL"
                if self.credentials
                else "write its user and password as in http://USER:PASSWORD@HOST:PORT"
            )
            advice = f"if it asks for a login, {login}; {advice}"
        return (
            f"cannot reach {endpoint} through the proxy {self.name} ({self.variable}): "
            f"{str(error) or type(error).__name__}; {advice} {httpx.URL(endpoint).host} to NO_PROXY"
        )


def parse(variable: str, url: str) -> Proxy:
    """Reads [SCHEME://][USER[:PASSWORD]@]HOST[:PORT]. The default ports are httpx's: for HTTP, the command has 1080."""
    match = re.match("([a-zA-Z0-9]{1,15})://", url)
    scheme = match[1].lower() if match else "http"
    # The last @ counts, so that no part of a password is taken for the host, and shown.
    user, _, server = url[match.end() if match else 0 :].rpartition("@")
    credentials = unquote_to_bytes(os.fsencode(user if ":" in user or not user else f"{user}:"))
    host, port = _read_host_port(server.partition("/")[0])
    if not host or b"\0" in credentials:
        return Proxy(variable, scheme, "", 0, b"")
    return Proxy(variable, scheme, host, port or {"http": 80, "https": 443}.get(scheme, 1080), credentials)


def find(endpoint: str) -> Proxy | None:
    """Returns the proxy for this master."""
    variable = next(filter(os.environ.get, PROXIES), None)
    if not variable:
        return None
    url, exempt = httpx.URL(endpoint), next(filter(None, map(os.environ.get, EXEMPTIONS)), "")
    if list_has(f"{THIS_MACHINE} {exempt}", url.raw_host.decode(), url.port or 443):
        return None
    return parse(variable, os.environ[variable])


class _Unusable(httpx.BaseTransport, httpx.AsyncBaseTransport):
    """Fails the requests that need a proxy which cannot be used. Other masters may need none."""

    def __init__(self, reason: str):
        self._reason = reason

    def handle_request(self, request: httpx.Request) -> httpx.Response:
        raise httpx.ProxyError(self._reason, request=request)

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        return self.handle_request(request)


def _make_transport(proxy: Proxy, kind: Callable[..., Any], options: dict[str, Any]) -> Any:
    if not proxy.host:
        return _Unusable("its address is malformed")
    if proxy.scheme in ("http", "https"):
        login = {b"Proxy-Authorization": b"Basic " + base64.b64encode(proxy.credentials)} if proxy.credentials else {}
        return kind(proxy=httpx.Proxy(f"{proxy.scheme}://{proxy.name}", headers=login), **options)
    if proxy.scheme not in ("socks5", "socks5h"):
        return _Unusable(f"the Python client knows only http://, https:// and socks5://, not {proxy.scheme}://")
    user, _, password = proxy.credentials.decode(errors="replace").partition(":")
    try:  # httpx always lets the proxy resolve names
        return kind(proxy=httpx.Proxy(f"socks5://{proxy.name}", auth=(user, password) if user else None), **options)
    except ImportError:
        return _Unusable("SOCKS needs another package: pip install socksio")


def make_options(endpoints: Sequence[str], kind: Callable[..., Any], **options: Any) -> dict[str, Any]:
    """Returns the arguments for a client of httpx that has this kind of transport, with these options."""
    mounts = {}
    for endpoint in endpoints:
        url, proxy = httpx.URL(endpoint), find(endpoint)
        mounts[f"{url.scheme}://{url.netloc.decode()}"] = proxy and _make_transport(proxy, kind, options)
    return {**options, "trust_env": False, "mounts": mounts}
