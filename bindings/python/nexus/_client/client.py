"""Sends requests to the masters' HTTPS API, blocking or in an event loop.

A request goes to the master that answered last. If that master is unreachable or can't answer now
(502, 503, 504), it goes to the others, until one answers or the time is up. A write has an
Idempotency-Key, so it is done once even if it is sent twice.

All logic above the transport is written once, as coroutines. With :class:`Blocking` they never wait
for an event loop, so :func:`run` can drive them to their end in the caller's thread.
"""

from __future__ import annotations

import asyncio
import copy
import functools
import json
import queue
import re
import secrets
import socket
import ssl
import threading
import time
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Protocol, TypeVar

import httpx

from nexus import __version__, errors
from nexus._client import proxy
from nexus._client.cluster_access import Access
from nexus._client.name_addresses import Resolver, Target
from nexus._client.operations import AsyncOperations
from nexus._client.records import Response, check_empty
from nexus._client.session import Session
from nexus.api import Problem

T = TypeVar("T")

PATIENCE = 10.0
"""Seconds to try until a master answers."""
ANSWER = 15.0
"""Seconds that a master may need for an answer."""
PLUGIN_PATHS = "/api/v1/custom/"
"""What the paths of all plugins begin with."""
PAUSE = 0.25
"""Seconds between two rounds over the masters."""
FILES_PATIENCE, FILES_WAIT = 60.0, 40.0
"""Seconds that replace the patience, and add to the time for an answer, while files travel."""
CONNECTIONS = 40
"""Requests that are under way at once. More of them wait for their turn."""


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that only waits for a :class:`Blocking` transport."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value  # type: ignore[no-any-return]
    raise AssertionError("the coroutine waits for an event loop")


def iterate(items: AsyncGenerator[T, None]) -> Iterator[T]:
    """Runs a generator in the same way."""

    async def step() -> list[T]:
        async for item in items:
            return [item]
        return []

    async def close() -> None:
        await items.aclose()

    try:
        while found := run(step()):
            yield found[0]
    finally:
        run(close())


Work = Callable[[Any], Coroutine[Any, Any, T]]


class Transport(Protocol):
    """What differs between the blocking and the asynchronous client."""

    async def send(self, method: str, url: str, **options: Any) -> httpx.Response: ...

    async def sleep(self, seconds: float) -> None: ...

    async def gather(self, work: Work[None], items: Sequence[Any]) -> None:
        """Does the work for all items at once. Raises the first error without waiting for the others."""
        ...

    async def call(self, function: Callable[[], T]) -> T:
        """Calls a function that uses the disk."""
        ...

    async def close(self) -> None: ...


def _send_at_once(response: httpx.Response) -> None:
    """Sets TCP_NODELAY for later requests, as httpcore does since 0.17.2. It sends the head and the
    body separately, so without this option the body waits 40 ms for an acknowledgement."""
    connection = response.extensions["network_stream"].get_extra_info("socket")
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


def _detach(response: httpx.Response) -> httpx.Response:
    """A response and its finished stream refer to each other. Without that, its content and that of its
    request are freed at once, and do not wait for the garbage collector."""
    response.stream = httpx.ByteStream(b"")
    return response


class Blocking:
    def __init__(self, endpoints: Sequence[str] = (), headers: Mapping[bytes, bytes] | None = None, **options: Any):
        self._client = httpx.Client(event_hooks={"response": [_send_at_once]}, headers=headers,
                                    **proxy.make_options(endpoints, httpx.HTTPTransport, **options))

    async def send(self, method: str, url: str, **options: Any) -> httpx.Response:
        return _detach(self._client.request(method, url, **options))

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251 (there is no event loop)

    async def gather(self, work: Work[None], items: Sequence[Any]) -> None:
        ends: queue.SimpleQueue[BaseException | None] = queue.SimpleQueue()

        def do(item: Any) -> None:
            try:
                run(work(item))
            except BaseException as error:
                ends.put(error)
            else:
                ends.put(None)

        for item in items:  # daemons, so that Ctrl-C does not wait for a master
            threading.Thread(target=do, args=[item], daemon=True).start()
        for _ in items:
            if error := ends.get():
                raise error

    async def call(self, function: Callable[[], T]) -> T:
        return function()

    async def close(self) -> None:
        self._client.close()


class Asynchronous:
    def __init__(self, endpoints: Sequence[str] = (), headers: Mapping[bytes, bytes] | None = None, **options: Any):
        self._client = httpx.AsyncClient(headers=headers,
                                         **proxy.make_options(endpoints, httpx.AsyncHTTPTransport, **options))

    async def send(self, method: str, url: str, **options: Any) -> httpx.Response:
        return _detach(await self._client.request(method, url, **options))

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def gather(self, work: Work[None], items: Sequence[Any]) -> None:
        tasks = [asyncio.create_task(work(item)) for item in items]
        try:
            await asyncio.gather(*tasks)
        finally:
            for task in tasks:
                task.cancel()

    async def call(self, function: Callable[[], T]) -> T:
        return await asyncio.to_thread(function)

    async def close(self) -> None:
        await self._client.aclose()


BUSY, UNTRUSTED, UNREACHABLE = range(3)
NOT_SENT = httpx.ConnectError, httpx.ConnectTimeout, httpx.ProxyError


@dataclass
class _Failure:
    """Why a master has not answered. A smaller kind is of more use to the user."""

    kind: int
    error: errors.Error


def _describe(endpoint: str, count: int, error: httpx.TransportError, logged_in: bool) -> _Failure:
    cause: BaseException | None = error
    while cause:
        if isinstance(cause, ssl.SSLCertVerificationError):
            login = ("if the cluster's root was retired, get the new fingerprint from an admin, and run "
                     f"nexus login {endpoint}; or " if logged_in else "")
            return _Failure(UNTRUSTED, errors.Denied(
                f"{endpoint} is not trusted: {cause.verify_message}; {login}pass authority=FILE with its "
                "certificate (api-cert.pem in the master's directory)"))
        cause = cause.__cause__ or cause.__context__
    kind = UNREACHABLE if isinstance(error, NOT_SENT) else BUSY
    if used := proxy.find(endpoint):
        return _Failure(kind, errors.Unavailable(used.explain(endpoint, error)))
    return _Failure(kind, errors.Unavailable(
        f"cannot reach {'any master' if count > 1 else 'the master'}: {endpoint}: "
        f"{str(error) or type(error).__name__}; is the cluster running?"))


def _problem(response: httpx.Response) -> errors.Error:
    """Returns the exception for an answer that is not 2xx."""
    status = response.status_code
    try:
        problem = Problem.from_json(response.json())
    except (ValueError, AttributeError):  # not from a master
        problem = Problem()
    text = problem.detail or f"{response.url} answered with HTTP status {status}"
    if problem.errors:
        text = "\n".join(f"{f'line {fault.line}: ' if fault.line else ''}"
                         f"{f'{fault.path}: ' if fault.path else ''}{fault.message}"
                         for fault in problem.errors)
    # The masters name requests; users of this package call methods.
    text = re.sub(r"GET /api/v1/(\w+) lists them", r"list_\1() lists them", text)
    usual = {401: "denied", 403: "denied", 404: "not_found"}
    return errors.from_name(
        problem.code or usual.get(status, "unavailable" if status >= 500 else "invalid"), text)


class Connection(AsyncOperations):
    """The masters of a cluster, and the operations as coroutines over any transport."""

    def __init__(self, access: Access, transport: Callable[..., Transport], patience: float | None):
        headers = {b"User-Agent": f"nexus-python/{__version__}".encode()}
        if access.token:
            headers[b"Authorization"] = f"Bearer {access.token}".encode()
        self.transport = transport(access.endpoints, headers, verify=access.trust,
                                   limits=httpx.Limits(max_connections=CONNECTIONS))
        self.endpoints = access.endpoints
        self._context = access.trust
        self._resolver = Resolver(access.trust)
        self._trust = access.follower
        self._followed = ""  # the last X-Nexus-Authorities
        self._targets: list[Target] = []
        self._resolved = False
        self._last = 0  # the master that answered last
        self._index = 0  # the highest X-Nexus-Index so far
        self._patience = PATIENCE if patience is None else patience
        self._insists = patience is not None  # also retry when all masters refuse connections
        self._cancelled: threading.Event | None = None  # see make_patient
        self.round_trip = 0.0  # seconds of the quickest request so far

    def make_patient(self, cancelled: threading.Event) -> Connection:
        """Returns a connection for the files of jobs, with the same transport. Until the event is set, it
        keeps trying for a minute, or as the user has said, also while all masters refuse connections."""
        other = copy.copy(self)
        other._patience = self._patience if self._insists else FILES_PATIENCE
        other._insists, other._cancelled = True, cancelled
        return other

    async def request(self, method: str, path: str, *, headers: Mapping[str, str] | None = None,
                      **options: Any) -> httpx.Response:
        """Returns the answer of the first master that has one. Raises it if it is an error.

        wait: Seconds that the master may wait before it answers, because the request asks for it.
        """
        sent = dict(headers or {})
        if method != "GET":
            sent["Idempotency-Key"] = secrets.token_hex(16)
            if self._index:
                sent["X-Nexus-After"] = str(self._index)
        until = time.monotonic() + self._patience
        first = True
        while isinstance(answer := await self._ask_all(until, first, method, path, headers=sent,
                                                       **options), _Failure):
            # If all masters refuse connections, waiting rarely helps. On a slow link the first
            # round may be too short.
            waits = answer.kind == BUSY or self._insists
            again = waits or (first and len(self._targets) > 1)
            if self._cancelled:
                again = not self._cancelled.is_set()
                if first:  # a broken connection may have used up the time
                    until = time.monotonic() + self._patience
            if answer.kind == UNTRUSTED or not again or time.monotonic() >= until:
                raise answer.error
            if waits:
                await self.transport.sleep(PAUSE)
            first = False
        self._index = max(self._index, int(answer.headers.get("X-Nexus-Index") or 0))
        await self._follow(answer.headers.get("X-Nexus-Authorities", ""))
        if not answer.is_success:
            raise _problem(answer)
        return answer

    async def open_session(self, ticket: str) -> Session:
        """Connects to the master that has just answered with this ticket."""
        return await self.transport.call(functools.partial(Session, self._targets[self._last], self._context, ticket))

    async def _follow(self, announced: str) -> None:
        """Gets the cluster's authorities if they have changed. A failure does not concern the request."""
        trust = self._trust
        if not trust or not announced or announced == self._followed:
            return
        self._followed = announced
        if not trust.is_behind(announced):
            return
        answer = await self._ask_all(time.monotonic() + self._patience, True, "GET", "/api/v1/authorities", headers={})
        if isinstance(answer, httpx.Response) and answer.is_success:
            await self.transport.call(functools.partial(trust.learn, answer.text))
        else:
            self._followed = ""  # the next request tries again

    async def _ask_all(self, until: float, first: bool, method: str, path: str, *,
                       headers: Mapping[str, str], wait: float = 0.0,
                       **options: Any) -> httpx.Response | _Failure:
        """Asks one master after the other. Returns the first answer, or the most useful failure."""
        failures = []
        if not self._resolved:
            self._targets = await self.transport.call(lambda: self._resolver.find(self.endpoints))
            self._resolved = True
        targets, count = self._targets, len(self._targets)
        # A plugin does not know repeated requests, so only one that it did not get may be repeated.
        once = method != "GET" and path.startswith(PLUGIN_PATHS)
        for at in [(self._last + i) % count for i in range(count)]:
            target = targets[at]
            # In the first round a master that doesn't respond must not use up the time.
            left = until - time.monotonic()
            connect = min(left / count, 1.0) if first and count > 1 else min(left, 10.0)
            timeout = httpx.Timeout(ANSWER + (FILES_WAIT if self._cancelled else wait), connect=max(connect, 0.2),
                                    pool=None)
            begun = time.monotonic()
            try:
                answer = await self.transport.send(method, target.url + path, timeout=timeout,
                                                   headers={**headers, **target.headers()}, **options)
            except httpx.TransportError as error:
                failures.append(_describe(target.endpoint, count, error, bool(self._trust and self._trust.stored)))
                if once and not isinstance(error, NOT_SENT):
                    raise failures[-1].error from None
                continue
            if answer.status_code not in ((503,) if once else (502, 503, 504)):
                self._last = at
                self.round_trip = min(self.round_trip or ANSWER, time.monotonic() - begun)
                return answer
            failures.append(_Failure(BUSY, _problem(answer)))
        self._resolved = False  # the name may have other addresses now
        return min(failures, key=lambda failure: failure.kind)

    async def call_path(self, method: str, path: str, body: Any, params: Mapping[str, Any] | None) -> Any:
        """Calls any path. Returns JSON as Python objects, and other content as bytes."""
        headers = {} if body is None else {"Content-Type": "application/json"}
        content = None if body is None else json.dumps(body, default=_plain).encode()
        query = {name: _text(value) for name, value in (params or {}).items()}
        answer = await self.request(method, path, params=query, headers=headers, content=content, wait=30.0)
        is_json = answer.headers.get("Content-Type", "").startswith("application/json")
        return answer.json() if is_json else answer.content

    async def _call(self, read: Callable[[Response], T], method: str, path: str, /, *,
                    stale: bool | None = None, if_version: int | None = None,
                    data: bytes | None = None, **values: Any) -> T:
        """Runs an operation. Its values travel in the query of a GET, else as a JSON body."""
        if values.get("all_topics", False) is None:
            values["all_topics"] = True
        values = {name: value for name, value in values.items() if value is not None}
        if "command" not in values:  # a job may be the copy of a stored one, which has all fields
            check_empty({name: value for name, value in values.items() if not _may_be_empty(path, name)},
                        refused=values if path.endswith("/jobs/purge") else ())
        params, headers, content = {}, {}, data
        if stale is not None:
            params["stale"] = _text(stale)
        if if_version is not None:
            headers["If-Match"] = str(if_version)
        if method == "GET":
            params.update({name: _text(value) for name, value in values.items()})
        elif values:
            headers["Content-Type"] = "application/json"
            content = json.dumps(values, default=_plain).encode()
        wait = values.get("wait", 0)
        return read(await self.request(method, path, params=params, headers=headers,
                                       content=content,
                                       wait=wait / 1000 if isinstance(wait, int) else 30.0))


def _may_be_empty(path: str, name: str) -> bool:
    """Returns whether an empty text has a meaning: free text, the start of a list, or what the API documents."""
    documented = {"name": ("/metrics", "/masters/invite"), "site": ("/workers/tokens",), "user": ("/secrets", "/remove")}
    return path.endswith(documented.get(name, ())) or name in (
        "after", "cursor", "job", "master", "next", "prefix", "reason", "search", "to", "value")


def _text(value: Any) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


def _plain(value: Any) -> Any:
    """Converts what JSON has no type for: other mappings and sequences."""
    return dict(value) if isinstance(value, Mapping) else list(value)
