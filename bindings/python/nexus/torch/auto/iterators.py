"""Redirects two sources of batches that would bypass Nexus: an open iterator, and ``itertools.cycle``."""

from __future__ import annotations

import gc
import itertools
import weakref
from collections.abc import Iterator
from typing import Any

from torch.utils.data import dataloader

from nexus.torch.auto import frames
from nexus.torch.core.data import loaders


def find_open(loader: Any) -> list[Any]:
    """Returns the iterators that the script has made of a loader. Call it before the loader is divided."""
    sampler = next(loaders.samplers(loader), None) if loaders.base_loader(loader) is loader else None
    if sampler is None:
        return []
    kinds = {id(kind) for kind in vars(dataloader).values() if type(kind) is type and issubclass(kind, Iterator)}
    iterators = (one for one in gc.get_objects() if id(type(one)) in kinds)
    return [one for one in iterators if any(value is sampler for value in vars(one).values())]


def redirect(iterator: Any, loader: Any) -> None:
    """Lets an open iterator begin a new iteration of the loader, if the script ever asks it for a further batch."""
    batches = _iterate(loader, times=range(1))
    iterator.__class__ = type(type(iterator).__name__, (type(iterator),), {"__next__": lambda _: next(batches)})


def _iterate(loader: Any, times: Any) -> Iterator[Any]:
    for _ in times:
        yield from loader


def replace_cycle(loader: Any) -> None:
    """Lets ``itertools.cycle`` read the loader in each epoch. Its cache would hold the batches of skipped steps."""
    former, given = itertools.cycle, weakref.ref(loader)

    def make(_: type, iterable: Any, /) -> Any:
        return _iterate(iterable, itertools.count()) if iterable is given() else former(iterable)

    cycle: Any = type("cycle", (former,), {"__new__": make})
    setattr(itertools, "cycle", cycle)  # noqa: B010 - mypy refuses an assignment
    frames.replace_imported(former, cycle)
