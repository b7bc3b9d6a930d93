"""nexus.plugin: how applications are described, and what they get and answer. tests/topologies/plugins_test.sh runs
them behind masters."""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from fastapi import APIRouter, FastAPI, Request, Response
from fastapi.staticfiles import StaticFiles
from starlette.applications import Starlette
from starlette.routing import Route

from nexus.errors import Invalid, NotFound
from nexus.plugin import _asgi
from nexus.plugin.__main__ import load
from nexus.plugin._asgi import Lifespan, Server
from nexus.plugin._description import describe, wrap
from nexus.plugin._link import Request as Call

Headers = dict[str, str]


class FakeLink:
    """Has requests, and takes the answers."""

    def __init__(self, *calls: tuple[str, str, str]):
        self.calls = [Call(i, method, path, operation, "ann", "viewer", "10.0.0.1", [("q", "a b")],
                           [("host", "m1:7443"), ("x-mine", "ü")], b'{"a": 1}')
                      for i, (method, path, operation) in enumerate(calls)]
        self.answers: dict[int, tuple[int, Headers, bytes, str]] = {}

    def receive(self) -> Call | None:
        return self.calls.pop(0) if self.calls else None

    def answer(self, call: Call, status: int, headers: Any = (), body: bytes = b"", problem: str = "") -> None:
        self.answers[call.handle] = status, dict(headers), body, problem


def run(application: Any, *calls: tuple[str, str, str]) -> list[tuple[int, Headers, bytes, str]]:
    """Passes calls (method, path, operation) to an application of the plugin "shop"."""
    link = FakeLink(*calls)
    application = wrap(application)

    async def serve() -> None:
        async with Lifespan(application) as state:
            server = Server(application, link, describe(application, "shop"), state)  # type: ignore[arg-type]
            while call := link.receive():
                await server._answer(call)

    asyncio.run(serve())
    return [link.answers[i] for i in sorted(link.answers)]


def operations(application: Any) -> dict[str, list[str]]:
    """Returns the names of the operations of each path."""
    document = json.loads(describe(wrap(application), "shop").document)
    return {path: [operation["operationId"] for operation in methods.values()]
            for path, methods in document["paths"].items()}


def test_router() -> None:
    router = APIRouter()

    @router.post("/api/v1/custom/trigger/{job}")
    async def trigger_custom_job(job: str, payload: dict[str, int], q: str) -> dict[str, Any]:
        return {"job": job, "payload": payload, "q": q}

    @router.get("/items")
    def items(request: Request) -> list[str]:
        return [str(request.url), request.client.host if request.client else "", request.headers["x-nexus-user"],
                request.headers["x-nexus-role"]]

    @router.get("/files/{name:path}", openapi_extra={"x-nexus-role": "admin"})
    def files(name: str) -> Response:
        return Response(name, media_type="text/plain", headers={"x-size": str(len(name))})

    assert operations(router) == {"/api/v1/custom/trigger/{job}": ["trigger_custom_job"],
                                  "/api/v1/custom/shop/items": ["items"],
                                  "/api/v1/custom/shop/files/{name...}": ["files"]}
    document = json.loads(describe(wrap(router), "shop").document)
    assert document["paths"]["/api/v1/custom/shop/files/{name...}"]["get"]["x-nexus-role"] == "admin"
    assert "HTTPValidationError" in document["components"]["schemas"]
    triggered, listed, read = run(router, ("POST", "/api/v1/custom/trigger/j-1", "trigger_custom_job"),
                                  ("GET", "/api/v1/custom/shop/items", "items"),
                                  ("GET", "/api/v1/custom/shop/files/a/b", "files"))
    assert json.loads(triggered[2]) == {"job": "j-1", "payload": {"a": 1}, "q": "a b"}
    assert json.loads(listed[2]) == ["https://m1:7443/api/v1/custom/shop/items?q=a+b", "10.0.0.1", "ann",
                                     "viewer"]
    assert read[:3] == (200, {"content-type": "text/plain; charset=utf-8", "x-size": "3", "content-length": "3"}, b"a/b")


def test_applications(tmp_path: Any) -> None:
    async def hello(request: Any) -> Any:
        return Response("hello")

    assert operations(Starlette(routes=[Route("/", hello, methods=["GET", "POST"])])) == {
        "/api/v1/custom/shop": ["get_shop", "post_shop"]}
    application = FastAPI()
    application.mount("/static", StaticFiles(directory=tmp_path))
    (tmp_path / "a.txt").write_text("text")
    assert list(operations(application)) == ["/api/v1/custom/shop/static/{path...}"]
    name = operations(application)["/api/v1/custom/shop/static/{path...}"][0]
    assert run(application, ("GET", "/api/v1/custom/shop/static/a.txt", name))[0][2] == b"text"

    async def plain(scope: Any, receive: Any, send: Any) -> None:
        await send({"type": "http.response.start", "status": 201, "headers": []})
        await send({"type": "http.response.body", "body": scope["path"].encode(), "more_body": True})
        await send({"type": "http.response.body", "body": scope["root_path"].encode()})

    assert list(operations(plain)) == ["/api/v1/custom/shop", "/api/v1/custom/shop/{path...}"]
    assert [answer[2] for answer in run(plain, ("PUT", "/api/v1/custom/shop/a", "put"),
                                        ("GET", "/api/v1/custom/shop", "get_root"))] == [
        b"/a/api/v1/custom/shop", b"//api/v1/custom/shop"]


def test_start_and_end() -> None:
    application, events = FastAPI(), []
    application.add_event_handler("startup", lambda: events.append("start"))
    application.add_event_handler("shutdown", lambda: events.append("end"))
    application.get("/events")(lambda: events)
    (answer,) = run(application, ("GET", "/api/v1/custom/shop/events", "x"))
    assert events == ["start", "end"]

    async def broken(scope: Any, receive: Any, send: Any) -> None:
        await receive()
        await send({"type": "lifespan.startup.failed", "message": "no database"})

    with pytest.raises(Invalid, match="cannot start: no database"):
        run(broken)


Send = Callable[[dict[str, Any]], Awaitable[None]]


async def _silent(send: Send) -> None:
    pass


async def _raises(send: Send) -> None:
    raise ValueError("secret")


async def _hangs(send: Send) -> None:
    await asyncio.sleep(100)


async def _floods(send: Send) -> None:
    await send({"type": "http.response.start", "status": 200})
    while True:
        await send({"type": "http.response.body", "body": bytes(100000), "more_body": True})


@pytest.mark.parametrize("behave, status, problem", [
    (_silent, 500, "did not answer"), (_raises, 500, "ValueError"), (_hangs, 504, "within 30 s"),
    (_floods, 500, "Invalid")])
def test_failures(behave: Callable[[Send], Awaitable[None]], status: int, problem: str,
                  monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    async def application(scope: Any, receive: Any, send: Send) -> None:
        assert scope["type"] == "http"
        await behave(send)

    if behave is _hangs:
        monkeypatch.setattr(_asgi, "_SECONDS", 0.2)
    caplog.set_level(logging.CRITICAL)
    (answer,) = run(application, ("GET", "/api/v1/custom/shop/a", "get"))
    assert answer[0] == status and problem in answer[3] and "secret" not in answer[3]


def test_load(tmp_path: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "good_plugin.py").write_text("class a:\n    b = 7\n")
    (tmp_path / "bad_plugin.py").write_text("import nothing_like_this\n")
    assert load("good_plugin:a.b") == 7
    with pytest.raises(Invalid, match="has no 'c'"):
        load("good_plugin:c")
    with pytest.raises(NotFound, match="no Python module 'none_plugin'"):
        load("none_plugin:a")
    with pytest.raises(NotFound, match="bad_plugin needs the Python module 'nothing_like_this'.*install it"):
        load("bad_plugin:a")
