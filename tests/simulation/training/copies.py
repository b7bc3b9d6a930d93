"""A test double of the way of checkpoints between a rank's folder and the masters (group_files.h, group_fetch.h).

The real ``group_plan`` decides whether a copy gets a newer base, and the real shards give it.
"""

import base64
import json
import math
import os
import struct
from dataclasses import dataclass

import torch

from training import world
from training.kernel import kernel

FOLDER = ".nexus-group"
_NEWER_BASE_OFFSET = 7


@dataclass
class Copy:
    """A checkpoint on the masters, and what ``nexus job model`` makes of it."""

    name: str
    content: bytes
    progress: int
    is_final: bool
    model: dict
    time: float


def order_of(name):
    return int(name.partition("-")[0])


def _read_index(content):
    (size,) = struct.unpack_from("<Q", content, len(content) - 16)
    return json.loads(content[-16 - size : -16])


def _read_model(content, index, stored):
    """Offsets of tensors do not count the gaps between the parts (model_index.h)."""
    joined = bytearray(content)
    for part, place in zip(index.get("parts", ()), stored):
        joined[part["offset"] : part["offset"] + 4 * part["count"]] = content[place : place + 4 * part["count"]]
    model = {}
    for entry in index["tensors"]:
        values = joined[entry["offset"] : entry["offset"] + 4 * math.prod(entry["shape"])]
        model[entry["name"]] = torch.frombuffer(values, dtype=torch.float32).view(entry["shape"])
    return model


class Copier:
    """Serves the folder of one process."""

    def __init__(self, job, process):
        self._job, self._process = job, process
        self._folder = process.folder / FOLDER
        self._copied = None

    def _list(self):
        return sorted(os.listdir(self._folder)) if self._folder.exists() else []

    def _transfer(self):
        """Takes the time of a file. Returns whether the worker still runs."""
        worker = self._process.worker
        kernel.sleep(max(worker.cut_until - kernel.now, 0) + (3 if worker.machine.bytes_per_s else 0.05))
        return worker.is_up

    def _read_parts(self, index, step):
        shard = self._job.shard_in_use
        for part in index["parts"] if shard else ():
            request = {
                "node": world.key_of(self._process.worker.node),
                "tensor": {"name": part["name"], "count": part["count"]},
                "timeline": index["timeline"],
                "step": step,
            }
            chunk = world.read_chunk(shard.node, self._job.id.encode(), shard.index, json.dumps(request).encode())
            if chunk:
                yield base64.b64decode(json.loads(chunk)["data"])

    def copy_newest(self, is_last=False, has_failed=False):
        names = [name for name in self._list() if name.endswith(f"-{self._process.rank}.state")]
        if not names:
            return
        path = self._folder / max(names, key=order_of)
        identity = path.name, path.stat().st_ino
        if identity == self._copied and not is_last and not has_failed:
            return
        content = bytearray(path.read_bytes())
        index = _read_index(content)
        plan = json.loads(world.plan_copy(bytes(self._process.folder), bytes(path), is_last, has_failed))
        parts = list(self._read_parts(index, plan["step"])) if plan["has_newer_base"] else []
        if parts and len(parts) == len(plan["stored"]):
            content[_NEWER_BASE_OFFSET] = 1
            index["progress"] = plan["progress"]
            for place, part in zip(plan["stored"], parts):
                content[place : place + len(part)] = part
        elif identity == self._copied or self._job.has_copy(content):
            return
        self._copied = identity
        if self._transfer():
            model = _read_model(content, index, plan["stored"])
            self._job.add_copy(Copy(path.name, bytes(content), index["progress"], index["final"], model, kernel.now))

    def _fetch(self, request):
        lowest, below = map(int, request.split("-")[1:3])
        copies = [copy for copy in self._job.copies or self._job.inherited if lowest <= order_of(copy.name) < below]
        if copies and self._transfer():
            (self._folder / "fetched").write_bytes(copies[-1].content)
            (self._folder / "fetched").replace(self._folder / copies[-1].name)
        (self._folder / request).unlink(missing_ok=True)

    def serve(self):
        """Returns when the process has ended."""
        while not kernel.wait(lambda: self._process.status is not None, 0.25):
            names = self._list()
            if "send" in names:
                (self._folder / "send").rename(self._folder / "sending")
            self.copy_newest()
            if "send" in names and self._process.worker.is_up:
                (self._folder / "sending").unlink(missing_ok=True)
            for name in names:
                if name.startswith("wanted-"):
                    self._fetch(name)
