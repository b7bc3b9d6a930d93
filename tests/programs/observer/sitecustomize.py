"""Records what a program trains, and holds it where the harness wants a fault. The program knows nothing of this.

The harness puts this folder into PYTHONPATH, and a plan into the variable OBSERVER. A *batch* is the input of the first
module that runs with gradients before a backward pass. It is *trained* if a step of an optimizer with gradients follows.
"""

import atexit
import gc
import hashlib
import json
import logging
import os
import pkgutil
import select
import signal
import time
from collections.abc import Mapping
from pathlib import Path

INPUTS = {"prompt_ids": "prompt_mask", "input_ids": "attention_mask", "input_features": None, "pixel_values": None}
WEIGHTS = (".safetensors", ".pt", ".pth", ".ckpt")


def find_rows(value):
    """Returns the rows of the first tensor, without their padding."""
    if isinstance(value, torch.Tensor):
        return list(value.detach()) if value.dim() else None
    if isinstance(value, Mapping):
        for name, mask in INPUTS.items():
            if isinstance(rows := value.get(name), torch.Tensor):
                mask = value.get(mask)
                is_padded = isinstance(mask, torch.Tensor) and mask.shape == rows.shape
                return [row[keep.bool()] for row, keep in zip(rows, mask)] if is_padded else list(rows.detach())
        value = list(value.values())
    return next(filter(None, map(find_rows, value)), None) if isinstance(value, (list, tuple)) else None


def name_row(row):
    return hashlib.blake2b(row.cpu().contiguous().view(-1).view(torch.uint8).numpy().tobytes(), digest_size=6).hexdigest()


class Observer:
    def __init__(self, folder, watch=None, elastic=False, fault="none", victim=0, at=0):
        self.folder, self.watch, self.elastic, self.fault, self.victim, self.at = Path(folder), watch, elastic, fault, victim, at
        self.rank, self.attempt = (int(os.environ.get(name, "0")) for name in ("NEXUS_RANK", "NEXUS_ATTEMPT"))
        self.batch, self.batches, self.steps, self.has_begun = None, [], 0, False
        backward = torch.autograd.backward

        def observe_backward(*arguments, **options):
            backward(*arguments, **options)
            self.batches += [self.batch] if self.batch else []
            self.batch = None

        torch.autograd.backward = observe_backward
        (self.watch_method if watch else self.watch_modules)()
        register_optimizer_step_post_hook(self.after_step)
        atexit.register(self.tell_saved)
        logging.getLogger("nexus").addFilter(self.tell_warning)

    @property
    def process(self):
        return int(os.environ.get("RANK", "0"))

    def watch_modules(self):
        """A global hook would not get the keyword arguments."""
        call = torch.nn.Module._call_impl

        def observe_call(module, /, *arguments, **options):
            if self.batch is None and next(module.parameters(), None) is not None:
                self.see(arguments, options)
            return call(module, *arguments, **options)

        torch.nn.Module._call_impl = observe_call

    def watch_method(self):
        path, name = self.watch.rsplit(".", 1)
        kind = pkgutil.resolve_name(path)
        method = getattr(kind, name)

        def observe_method(thing, /, *arguments, **options):
            self.see(arguments, options)
            return method(thing, *arguments, **options)

        setattr(kind, name, observe_method)

    def see(self, arguments, options):
        if torch.is_grad_enabled() and (rows := find_rows([arguments, options])):
            self.batch = [name_row(row) for row in rows]
            if self.elastic and not self.has_begun:  # or the first rank would finish before the second has started
                self.has_begun = True
                self.meet("begun")

    def write(self, **values):
        with open(self.folder / f"{self.rank}-{self.attempt}-{self.process}.jsonl", "a") as file:
            print(json.dumps({"rank": self.rank, "attempt": self.attempt, "process": self.process, **values}), file=file)

    def after_step(self, optimizer, *_):
        batches, self.batches = self.batches, []
        if batches and any(one.grad is not None for group in optimizer.param_groups for one in group["params"]):
            self.write(time=time.time(), rate=float(optimizer.param_groups[0]["lr"]), batches=batches)
            self.steps += 1
            if self.attempt and self.steps == 1:
                self.mark("returned")
            if not self.attempt and self.steps == self.at:
                if self.elastic:  # so both ranks train, however slow one is
                    self.meet("halfway")
                if self.fault != "none":
                    self.meet_fault()

    def meet_fault(self):
        if self.rank != self.victim and self.fault != "stop":
            if self.elastic:
                self.wait_for("returned")
        elif self.fault != "kill":
            self.wait_for_signal()
        elif self.process == int(os.environ.get("WORLD_SIZE", "1")) - 1:
            os.kill(os.getpid(), signal.SIGKILL)

    def wait_for_signal(self):
        """Leaves the handlers as they are."""
        reader, writer = os.pipe2(os.O_NONBLOCK)
        former = signal.set_wakeup_fd(writer)
        self.mark(f"ready-{self.rank}-{self.process}")
        while select.select([reader], [], []) and signal.SIGTERM not in os.read(reader, 64):
            pass
        signal.set_wakeup_fd(former)

    def meet(self, name):
        self.mark(f"{name}-{self.rank}")
        self.wait_for(f"{name}-{1 - self.rank}")

    def mark(self, name):
        (self.folder / name).touch()

    def wait_for(self, name):
        while not (self.folder / name).exists():
            time.sleep(0.02)

    def tell_warning(self, record):
        if record.levelno >= logging.WARNING:
            self.write(warning=record.getMessage())
        return True

    def tell_saved(self):
        if times := [path.stat().st_mtime for path in Path("out").rglob("*") if path.suffix in WEIGHTS]:
            self.write(saved=max(times))


if __name__ == "sitecustomize" and "OBSERVER" in os.environ:
    gc.set_threshold(100_000)  # a short process would spend 40 % of its time in the collector
    atexit.register(gc.freeze)
    import torch
    from torch.optim.optimizer import register_optimizer_step_post_hook
    Observer(**json.loads(os.environ["OBSERVER"]))
