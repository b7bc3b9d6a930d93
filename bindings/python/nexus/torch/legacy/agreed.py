"""The parameters on which all ranks agree, and how an exchange changes them.

The aggregators hold them in one array, and subtract the mean of what the ranks send. This is DiLoCo
(Douillard et al. 2023) with Nesterov momentum m, learning rate r and momentum factor f, where d is the
mean of (agreed parameters - parameters of a rank):

    m = f * m + d
    agreed parameters -= r * (d + f * m)

Each rank keeps m itself, and sends r * (d + f * m) with its own d. The mean of that is the same, and
nothing is lost with an aggregator. After the exchange a rank finds the mean d in the change of the
parameters. So ranks whose m differ, because one of them has lost it, soon have the same again.

A second array has the ranks' :class:`Notes` and the buffers of the model. Like the buffers, the notes become
the mean of what the ranks say. On slow links the parameters may be encoded with loss; this array never is.

An exchange can run in the background. The rank learns meanwhile, and this is added to the result.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

import torch

from nexus.errors import Invalid
from nexus.group import Group
from nexus.torch.fixed.exchange import Signs

#: A checksum consists of this many numbers with 12 bits each. Their sums over all ranks are exact.
CHECKSUM = 3
_FIRST = 3 + CHECKSUM  # numbers before the table
_ZERO = 1e-8  # seconds: what rounding leaves of a former value

Named = dict[str, torch.Tensor]


def encode_signs(signs: Signs) -> int:
    """One negative number holds them."""
    return -1 - (signs.finished + 2 * signs.rates + 128 * signs.weights)


def _decode_signs(value: int) -> Signs | None:
    number = -1 - value
    return None if value >= 0 else Signs(bool(number % 2), number // 2 % 64, number // 128)


@dataclass
class Note:
    """What one rank says in an exchange."""

    version: int  # how many exchanges the parameters include
    seed: int  # of the order of the data
    step_seconds: float = 0.0
    exchange_seconds: float = 0.0
    lost: bool = False  # the rank has no state, and waits for that of another one
    signs: Signs | None = None  # of a rank that is not lost


@dataclass
class Notes:
    """What all ranks say: one value for each rank in the lists."""

    version: int
    seed: int
    updates: int  # of the parameters, as the aggregators count them
    checksum: list[float]  # the mean of the ranks' checksums of their parameters
    step_seconds: list[float]
    exchange_seconds: list[float]
    lost: list[bool]
    signs: list[Signs | None]

    @property
    def has_old_rank(self) -> bool:
        """Whether a rank runs Nexus 0.1.0, which gives no signs."""
        return any(seconds > _ZERO and not lost and not signs
                   for seconds, lost, signs in zip(self.step_seconds, self.lost, self.signs))

    @staticmethod
    def size(world: int) -> int:
        return _FIRST + 3 * world

    @staticmethod
    def read(values: torch.Tensor, world: int) -> Notes:
        version, seed, updates, *rest = values[:Notes.size(world)].tolist()
        checksum, table = rest[:CHECKSUM], torch.tensor(rest[CHECKSUM:]).view(3, world)
        present = (table[0] > _ZERO) | (table[2].abs() > 0.5 / world)  # a mean leaves out ranks that have ended
        steps, exchanges, lost = (table * int(present.sum())).tolist()
        return Notes(round(version), round(seed), round(updates), checksum, steps, exchanges,
                     [value > 0.5 for value in lost], [_decode_signs(round(value)) for value in lost])


def _checksum(values: torch.Tensor) -> list[float]:
    total = int(values.view(torch.int32).sum(dtype=torch.int64))
    return [float(total >> shift & 0xfff) for shift in range(0, 12 * CHECKSUM, 12)]


def _places(tensors: Named, values: torch.Tensor) -> Iterable[tuple[str, torch.Tensor, torch.Tensor]]:
    """Yields the name of each tensor, the tensor, and its place in an array."""
    end = 0
    for name, tensor in tensors.items():
        start, end = end, end + tensor.numel()
        yield name, tensor, values[start:end].view(tensor.shape)


def _read(tensors: Named) -> torch.Tensor:
    """Copies the tensors into a new array."""
    values = torch.zeros(sum(tensor.numel() for tensor in tensors.values()))
    for _, tensor, place in _places(tensors, values):
        place.copy_(tensor.detach())
    return values


class _Array:
    """An array that the aggregators hold, as this rank knows it."""

    def __init__(self, group: Group, name: str, values: torch.Tensor, codec: str):
        self._group, self._name, self._codec = group, name, "auto" if codec == "int2" else codec
        self.values = values
        self.updates = 0  # that the aggregators have done
        #: The result of the next exchange, if the rank took part in it before it was restarted.
        self.ahead: torch.Tensor | None = None
        self._call: Any = None

    def fetch(self, first: torch.Tensor) -> torch.Tensor:
        """Returns what the aggregators hold: at first what rank 0 passes as ``first``."""
        received = first.clone()
        self.updates = self._group.parameters(received, name=self._name)
        return received

    def receive(self, values: torch.Tensor, is_ahead: bool) -> None:
        """Takes values that were fetched."""
        if is_ahead:
            self.ahead = values
            self.updates -= 1
        else:
            self.values = values

    def start(self, change: torch.Tensor, exact: bool = False) -> None:
        """Begins to subtract the mean of the ranks' changes."""
        if self.ahead is None:
            self._call = self._group.push_pull(change, self.values.clone(), name=self._name, learning_rate=1.0,
                                               codec="none" if exact else self._codec, async_op=True)

    def done(self) -> bool:
        return self.ahead is not None or self._call.done()

    def finish(self) -> torch.Tensor:
        """Waits for the new values. Returns the old ones."""
        old = self.values
        self.values = self._call.wait() if self.ahead is None else self.ahead
        self.updates += 1
        self._call = self.ahead = None
        return old


class Agreed:
    """The agreed parameters, as this rank knows them.

    parameters: the tensors that are trained, by name. buffers: those that become the mean of the
    ranks' buffers. codec: how the parameters are encoded on the way to other workers.
    """

    def __init__(self, group: Group, parameters: Named, buffers: Named, rate: float, momentum: float, codec: str):
        self._group, self._rate, self._factor = group, rate, momentum
        self._parameters, self._buffers = parameters, buffers
        self._first = Notes.size(group.world_size)  # where the buffers begin
        self._model = _Array(group, "model", _read(parameters), codec)
        self._shared = _Array(group, "notes and buffers", torch.cat([torch.zeros(self._first), _read(buffers)]),
                              "none")
        self._momentum = torch.zeros(len(self._model.values))
        self._sent: tuple[torch.Tensor, torch.Tensor] | None = None  # the model and the buffers
        self._sent_checksum: list[float] = []
        self._sent_as_set = False

    @property
    def notes(self) -> Notes:
        """What the ranks said in the last exchange."""
        return Notes.read(self._shared.values, self._group.world_size)

    @property
    def state(self) -> list[torch.Tensor]:
        """What a restarted rank needs."""
        return [self._model.values, self._shared.values, self._momentum]

    @state.setter
    def state(self, state: list[torch.Tensor]) -> None:
        self._model.values, self._shared.values, self._momentum = state

    def _tensors(self) -> Iterable[tuple[str, torch.Tensor, torch.Tensor]]:
        yield from _places(self._parameters, self._model.values)
        yield from _places(self._buffers, self._shared.values[self._first:])

    def write_model(self) -> None:
        """Copies the agreed parameters into the model."""
        with torch.no_grad():
            for _, tensor, place in self._tensors():
                tensor.copy_(place)

    def find(self, tensor: torch.Tensor) -> torch.Tensor | None:
        """Returns the agreed values of a tensor of the model, or None if it is not exchanged."""
        return next((place for _, other, place in self._tensors() if other is tensor), None)

    # ---- joining -------------------------------------------------------------------------------------

    def fetch(self, note: Note, has_state: bool) -> int:
        """Compares this rank with the aggregators. Returns how many exchanges it has missed.

        The two arrays may differ by one exchange, because a rank can fail when only one of them has been
        summed. An array that is one exchange ahead of the rank's state is used when the rank has repeated
        the steps.
        """
        model = self._model.fetch(self._model.values)
        said = self._shared.values.clone()
        self._write_note(said, note, self._model.updates, [0.0] * CHECKSUM)
        shared = self._shared.fetch(said)
        notes = Notes.read(shared, self._group.world_size)
        newer = self._model.updates - notes.updates
        versions = [notes.version + (newer if abs(newer) == 1 else 0), notes.version]
        follows = has_state and all(version - note.version in (0, 1) for version in versions)
        base = note.version if follows else min(versions)
        self._model.receive(model, versions[0] > base)
        self._shared.receive(shared, versions[1] > base)
        return base - note.version

    @property
    def is_ahead(self) -> bool:
        """Whether the group has done a part of the next exchange."""
        return self._model.ahead is not None or self._shared.ahead is not None

    # ---- exchanges -------------------------------------------------------------------------------------

    def _write_note(self, values: torch.Tensor, note: Note, updates: int, checksum: list[float]) -> None:
        world = self._group.world_size
        table = torch.zeros(3, world)
        state = encode_signs(note.signs) if note.signs else note.lost
        table[:, self._group.rank] = torch.tensor([note.step_seconds, note.exchange_seconds, state])
        first = torch.tensor([note.version, note.seed, updates, *checksum])
        values[:self._first] = torch.cat([first, table.flatten()])

    def _check_numbers(self, local: torch.Tensor) -> None:
        if bool(torch.isfinite(local.sum())):
            return
        for name, _, place in _places(self._parameters, local):
            if not bool(torch.isfinite(place).all()):
                raise Invalid(f"rank {self._group.rank}: {name} contains NaN or infinite numbers. The "
                              "training has diverged: try a lower learning rate")

    def start(self, note: Note, as_set: bool = False) -> None:
        """Begins to send what this rank has learned. as_set: the script has set the weights, so the result is the
        plain mean, and the momentum begins anew."""
        local = self._model.values if note.lost else _read(self._parameters)
        buffers = self._shared.values[self._first:] if note.lost else _read(self._buffers)
        self._check_numbers(local)
        self._sent, self._sent_as_set = (local, buffers), as_set
        change = self._model.values - local
        if not as_set and not note.lost:
            change.mul_(self._rate * (1 + self._factor)).add_(self._momentum, alpha=self._rate * self._factor**2)
        self._model.start(change, exact=bool(note.signs and note.signs.weights))
        self._say(note, local, buffers, self._model.updates + 1)

    def _say(self, note: Note, local: torch.Tensor, buffers: torch.Tensor, updates: int) -> None:
        self._sent_checksum = _checksum(local)
        said = torch.cat([torch.zeros(self._first), buffers])
        self._write_note(said, note, updates, self._sent_checksum)
        self._shared.start(self._shared.values - said)

    def _all_sent_the_same(self) -> bool:
        return all(abs(mean - own) < 0.01 for mean, own in zip(self.notes.checksum, self._sent_checksum))

    def done(self) -> bool:
        """Returns whether ``finish`` would not wait."""
        return self._model.done() and self._shared.done()

    def finish(self, check_notes: Callable[[], None] = lambda: None) -> bool:
        """Waits for the new parameters; they are not in the model yet. Returns whether all ranks had sent the
        same parameters, so have trained on the same data."""
        self._shared.finish()
        check_notes()
        change = self._model.finish() - self._model.values
        if self._sent_as_set:
            self._momentum.zero_()
        else:
            self._momentum.mul_(self._factor).add_(change, alpha=1 / self._rate).div_(1 + self._factor)
        return self._all_sent_the_same()

    def update_model(self) -> None:
        """Replaces what the rank had sent by the agreed parameters. What it has learned since then stays."""
        assert self._sent
        with torch.no_grad():
            for tensors, sent, values in ((self._parameters, self._sent[0], self._model.values),
                                          (self._buffers, self._sent[1], self._shared.values[self._first:])):
                for _, tensor, place in _places(tensors, values - sent):
                    tensor.add_(place.to(tensor.device, tensor.dtype))

    # ---- the end ---------------------------------------------------------------------------------------

    def find_changes(self) -> list[str]:
        """Returns the names of the parameters that do not have the agreed values. A conversion to another type is no
        change."""
        return [name for name, tensor, place in _places(self._parameters, self._model.values)
                if not torch.equal(tensor.detach().cpu(), place.to(tensor.dtype))]

    def compare(self, note: Note, changed: bool) -> bool:
        """Exchanges the notes alone. Returns whether all ranks have the same parameters. changed: the model does not
        have the agreed ones."""
        local = _read(self._parameters) if changed else self._model.values
        self._say(note, local, self._shared.values[self._first:], self._model.updates + 1)
        self._shared.finish()
        return self._all_sent_the_same()

    def complete(self) -> None:
        """Makes a whole exchange of ``compare``. It does not change the parameters."""
        self._model.start(torch.zeros_like(self._momentum))
        self._model.finish()
