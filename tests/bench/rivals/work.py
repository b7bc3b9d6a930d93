"""The work that every system does, and the diary that each learner keeps of it.

A step is a real forward pass, backward pass and update, padded by sleep to a fixed length. It also moves one element of the
parameter ``marks`` that no other step touches. So a model shows whose steps it contains, and no figure comes from a system's own counters.
"""

import gzip
import json
import os
import socket
import time
from pathlib import Path

import torch
from torch.distributed.algorithms.model_averaging.utils import average_parameters

BATCH = 16
SLOTS = 16384  # marks of a machine: one for each tenth of a second, so that a restarted learner uses new ones
SETTINGS = json.loads(os.environ.get("RIVALS", "{}"))
WILL_VANISH = "vanish" in SETTINGS.get("scenarios", ())  # see will_vanish in systems.py


def read_data(part):
    def read(name, header):
        return torch.frombuffer(
            bytearray(gzip.decompress(Path(SETTINGS["data"], name).read_bytes())), dtype=torch.uint8
        )[header:]

    return read(f"{part}-images-idx3-ubyte.gz", 16).view(-1, 784), read(f"{part}-labels-idx1-ubyte.gz", 8).long()


def scale(images):
    return (images.float() - 73) / 90


class SideBySide(torch.nn.ModuleList):
    def forward(self, inputs):
        return [net(one) for net, one in zip(self, inputs)]


def make_model():
    """It has two halves, for a system that lets the script choose the fragments. Its networks share no weight and no
    batch, so they learn as trainings with different seeds do."""
    torch.manual_seed(0)
    linear, relu, chain = torch.nn.Linear, torch.nn.ReLU, torch.nn.Sequential
    width, wider, nets = SETTINGS["width"], SETTINGS["width"] * 26 // 19, range(SETTINGS["nets"])
    return chain(
        SideBySide(chain(linear(784, width), relu(), linear(width, width), relu()) for _ in nets),
        SideBySide(chain(linear(width, wider), relu(), linear(wider, 10)) for _ in nets),
    )


def make_optimizer(model):
    return torch.optim.SGD(model.parameters(), lr=SETTINGS["rate"], momentum=0.9, fused=True)


class Learner:
    """has_exchanged: since the last step. Only a learner that sends no marks must set it."""

    def __init__(self):
        self.machine, self.folder = int(socket.gethostname()[1:]), Path(SETTINGS["folder"])
        self.model = make_model()
        self._marks = self.model[1].marks = torch.nn.Parameter(torch.zeros(3 * SLOTS))
        self.optimizer = make_optimizer(self.model)
        self.optimizer.register_step_post_hook(self._pad)  # runs before the hook in which torchft exchanges
        self.has_exchanged = False
        self._images, self._labels = read_data("train")
        self._random = torch.Generator().manual_seed(self.machine * 100_000 + os.getpid() * WILL_VANISH)
        self._known, self._slot, self._note = torch.zeros(3 * SLOTS, dtype=torch.bool), -1, {}
        self._judged = time.time() + SETTINGS["judged_seconds"]
        self._diary = open(self.folder / f"m{self.machine}.jsonl", "a", buffering=1)

    def step(self):
        began = time.time()
        present = self._marks.detach().abs() > 1e-5
        gained = [
            slot for slot in (present & ~self._known).nonzero().flatten().tolist() if slot // SLOTS != self.machine - 1
        ]
        self._known |= present
        self._slot = max(self._slot + 1, (self.machine - 1) * SLOTS + int((began - SETTINGS["origin"]) * 10))
        self._note = {
            "at": began,
            "slot": self._slot,
            "gained": gained,
            "merged": bool(gained) or self.has_exchanged,
            "length": SETTINGS["step"] * (3 if self.machine == 3 and (self.folder / "slow").exists() else 1),
        }
        self.has_exchanged = False
        batches = torch.randint(len(self._labels), (SETTINGS["nets"], BATCH), generator=self._random)
        self.optimizer.zero_grad()
        scores = self.model(scale(self._images[batches]))
        loss = sum(map(torch.nn.functional.cross_entropy, scores, self._labels[batches]))
        (loss - self._marks[self._slot]).backward()
        self.optimizer.step()

    def _pad(self, *_):
        self._diary.write(json.dumps(self._note) + "\n")
        self._save_for_judge()
        time.sleep(max(self._note["at"] + self._note["length"] - time.time(), 0))

    def _save_for_judge(self):
        moment = int(time.time() / SETTINGS["judged_seconds"]) * SETTINGS["judged_seconds"]
        if SETTINGS["accuracy"] and moment > self._judged:
            self._judged = moment
            state = {name: one.half() for name, one in self.model.state_dict().items()}
            torch.save(state, self.folder / f"m{self.machine}.new")
            (self.folder / f"m{self.machine}.new").replace(self.folder / f"m{self.machine}-{moment}.pt")

    def _average(self):
        for _ in range(SETTINGS["every"]):
            self.step()
        average_parameters(self.model.parameters(), None)

    @torch.no_grad()
    def _average_in_background(self, base):
        """Sends the change since the last mean in bfloat16. The steps that follow meanwhile stay in the model."""
        parameters = list(self.model.parameters())
        sent = [(one - old).bfloat16() for one, old in zip(parameters, base)]
        total = torch.cat([one.flatten() for one in sent])
        summing = torch.distributed.all_reduce(total, async_op=True)
        for step in range(1, SETTINGS["every"] + 1):
            with torch.enable_grad():
                self.step()
            if step == SETTINGS["overlap"]:
                summing.wait()
                means = total.div_(torch.distributed.get_world_size()).split([one.numel() for one in sent])
                for one, old, own, mean in zip(parameters, base, sent, means):
                    old.add_(mean.view_as(old))
                    one.add_(mean.view_as(one)).sub_(own)

    def average_forever(self, checkpoint, save):
        """Local SGD over torch.distributed, for launchers that restart all ranks from a checkpoint."""
        if checkpoint:
            state = torch.load(checkpoint)
            self.model.load_state_dict(state["model"])
            self.optimizer.load_state_dict(state["optimizer"])
        base = [] if SETTINGS["is_equal"] else [one.detach().clone() for one in self.model.parameters()]
        while True:
            if base:
                self._average_in_background(base)
            else:
                self._average()
            save({"model": self.model.state_dict(), "optimizer": self.optimizer.state_dict()})
