"""Adds endpoints to the API of a cluster: see docs/api/plugins.md.

    nexus plugin run trigger:router --key plugin.key

does the same as

    nexus.plugin.serve(router, "plugin.key")
"""

from __future__ import annotations

import asyncio
import os
import signal
from typing import Any

from nexus.plugin._asgi import Lifespan, Server
from nexus.plugin._description import describe, wrap
from nexus.plugin._link import Link

__all__ = ["serve"]


async def _serve(application: Any, key: str | os.PathLike[str]) -> None:
    link = Link(key)
    try:
        described = describe(application, link.name)
        async with Lifespan(application) as state:
            link.start(described.document)
            for number in (signal.SIGINT, signal.SIGTERM):
                asyncio.get_running_loop().add_signal_handler(number, link.stop)
            await Server(application, link, described, state).run()
    finally:
        link.close()


def serve(application: Any, key: str | os.PathLike[str]) -> None:
    """Serves a FastAPI router or any ASGI application, until the process gets SIGINT or SIGTERM.
    Then it ends when all open requests are answered.

    ``key`` is the path of the file that ``nexus plugin add`` has written. Raises an :class:`nexus.Error` if the
    masters refuse the plugin. Call it in the main thread.
    """
    asyncio.run(_serve(wrap(application), key))
