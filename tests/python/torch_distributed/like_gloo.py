"""Random sequences of operations, types, layouts and subgroups give the results of gloo.

All ranks draw the same sequence, so each one knows all inputs. Every result is also compared with the definition of
the operation, because gloo lacks some of them.
"""

import functools
import os
import random
from collections import Counter

import torch
import torch.distributed as dist

OP = dist.ReduceOp
FLOATS = [torch.float32, torch.float64, torch.float16, torch.bfloat16]
INTEGERS = [torch.int8, torch.uint8, torch.int16, torch.int32, torch.int64]
ARITHMETIC = [(OP.SUM, torch.add), (OP.PRODUCT, torch.mul), (OP.MIN, torch.minimum), (OP.MAX, torch.maximum)]
BITWISE = [(OP.BAND, torch.bitwise_and), (OP.BOR, torch.bitwise_or), (OP.BXOR, torch.bitwise_xor)]
ROWS = [0, 1, 1, 2, 7, 100, 100, 3001, 3001, 70001]


class Case:
    """One operation. Its method of that name returns a function that starts it, its inputs and outputs on this rank,
    and what the outputs must be afterwards."""

    def __init__(self, draw, ranks):
        self.ranks, self.size = ranks, len(ranks)
        self.me = ranks.index(dist.get_rank())
        self.root, self.rows, self.seed = draw.randrange(self.size), draw.choice(ROWS), draw.randrange(2**30)
        self.dtype = draw.choice([*FLOATS, *INTEGERS, torch.bool, torch.complex64])
        ops = ARITHMETIC if self.dtype in FLOATS else ARITHMETIC + BITWISE
        if self.dtype in FLOATS and self.size != 3:  # a third would be rounded
            ops = [*ops, (OP.AVG, torch.add)]
        self.op, self.combine = ARITHMETIC[0] if self.dtype.is_complex else draw.choice(ops)
        self.splits = [[draw.choice(ROWS[:-1]) for _ in ranks] for _ in ranks]

    def data(self, source, target=0, rows=None):
        """Returns small whole numbers, so that every order of a reduction gives the same bits."""
        generator = torch.Generator().manual_seed(self.seed + 8 * source + target)
        values = torch.randint(0, 4, (self.rows if rows is None else rows, 3), generator=generator)
        return values.to(self.dtype) * (1 + 2j) if self.dtype.is_complex else values.to(self.dtype)

    def each(self, make):
        return [make(member) for member in range(self.size)]

    def reduced(self, target=0):
        total = functools.reduce(self.combine, self.each(lambda source: self.data(source, target)))
        return total / self.size if self.op == OP.AVG else total

    def all_reduce(self):
        return lambda _, out, **how: dist.all_reduce(out[0], self.op, **how), [], [self.data(self.me)], [self.reduced()]

    def reduce(self):
        return (
            lambda _, out, **how: dist.reduce(out[0], self.ranks[self.root], self.op, **how),
            [],
            [self.data(self.me)],
            [self.reduced()] if self.me == self.root else [],
        )

    def broadcast(self):
        return (
            lambda _, out, **how: dist.broadcast(out[0], self.ranks[self.root], **how),
            [],
            [self.data(self.me)],
            [self.data(self.root)],
        )

    def all_gather(self):
        return (
            lambda ins, out, **how: dist.all_gather(out, ins[0], **how),
            [self.data(self.me)],
            None,
            self.each(self.data),
        )

    def all_gather_into_tensor(self):
        return (
            lambda ins, out, **how: dist.all_gather_into_tensor(out[0], ins[0], **how),
            [self.data(self.me)],
            None,
            [torch.cat(self.each(self.data))],
        )

    def gather(self):
        return (
            lambda ins, out, **how: dist.gather(ins[0], out or None, self.ranks[self.root], **how),
            [self.data(self.me)],
            None,
            self.each(self.data) if self.me == self.root else [],
        )

    def gather_single(self):
        return (
            lambda ins, out, **how: dist.gather_single(ins[0], out[0] if out else None, self.ranks[self.root], **how),
            [self.data(self.me)],
            None,
            [torch.cat(self.each(self.data))] if self.me == self.root else [],
        )

    def scatter(self):
        return (
            lambda ins, out, **how: dist.scatter(out[0], ins or None, self.ranks[self.root], **how),
            self.each(self.data) if self.me == self.root else [],
            None,
            [self.data(self.me)],
        )

    def reduce_scatter(self):
        return (
            lambda ins, out, **how: dist.reduce_scatter(out[0], ins, self.op, **how),
            self.each(lambda target: self.data(self.me, target)),
            None,
            [self.reduced(self.me)],
        )

    def reduce_scatter_tensor(self):
        return (
            lambda ins, out, **how: dist.reduce_scatter_tensor(out[0], ins[0], self.op, **how),
            [torch.cat(self.each(lambda target: self.data(self.me, target)))],
            None,
            [self.reduced(self.me)],
        )

    def all_to_all(self):
        return (
            lambda ins, out, **how: dist.all_to_all(out, ins, **how),
            self.each(lambda target: self.data(self.me, target)),
            None,
            self.each(lambda source: self.data(source, self.me)),
        )

    def all_to_all_single(self):
        sent, received = self.splits[self.me], [row[self.me] for row in self.splits]
        return (
            lambda ins, out, **how: dist.all_to_all_single(out[0], ins[0], received, sent, **how),
            [torch.cat(self.each(lambda target: self.data(self.me, target, sent[target])))],
            None,
            [torch.cat(self.each(lambda source: self.data(source, self.me, received[source])))],
        )

    def ring(self):
        def start(ins, out, group, async_op):
            after, before = self.ranks[(self.me + 1) % self.size], self.ranks[self.me - 1]
            return [dist.isend(ins[0], after, group, self.root), dist.irecv(out[0], before, group, self.root)]

        return start, [self.data(self.me)], None, [self.data((self.me - 1) % self.size)]


OPERATIONS = [
    "all_reduce",
    "reduce",
    "broadcast",
    "all_gather",
    "all_gather_into_tensor",
    "gather",
    "scatter",
    "reduce_scatter",
    "reduce_scatter_tensor",
    "all_to_all",
    "all_to_all_single",
    "ring",
    *["gather_single"] * hasattr(dist, "gather_single"),
]


def start(plan, group, arrange):
    """Starts an operation. Returns a function that waits for it, and returns the outputs."""

    def finish():
        for work in works if isinstance(works, list) else [works]:
            work.wait()
        assert all(map(torch.equal, own_inputs, inputs)), "an input has changed"
        return own_outputs[: len(expected)]

    function, inputs, outputs, expected = plan
    own_inputs, own_outputs = list(map(arrange, inputs)), list(map(arrange, outputs or map(torch.ones_like, expected)))
    works = function(own_inputs, own_outputs, group=group, async_op=True)
    return finish


def gloo_has(name, case):
    if case.dtype in (torch.int16, torch.complex64) or not case.rows or name == "ring" and case.size == 1:
        return False
    if torch.__version__ >= "2":
        return name != "gather_single"
    return (
        case.dtype not in (torch.bfloat16, torch.bool)
        and case.op != OP.AVG
        and name not in ("all_gather_into_tensor", "reduce_scatter", "reduce_scatter_tensor", "all_to_all")
    )


def with_gaps(tensor):
    return tensor.new_empty(len(tensor), 6)[:, ::2].copy_(tensor)


def run_sequence(seed, groups, compared):
    draw, started = random.Random(seed), []
    for step in range(240):
        ranks, name, case_seed = draw.choice(list(groups)), draw.choice(OPERATIONS), draw.random()
        if dist.get_rank() in ranks:
            case = Case(random.Random(case_seed), ranks)
            plan = getattr(case, name)()
            arrange = random.Random(case_seed + dist.get_rank()).choice([torch.clone, torch.clone, with_gaps])
            text = f"seed {seed}, step {step}: {name} of {case.rows} rows of {case.dtype}, {case.op}, ranks {ranks}"
            started.append((text, name, case, plan, start(plan, groups[ranks][0], arrange)))
        if draw.random() < 0.3 or step == 239:  # until then, calls of several groups are open together
            results = [finish() for *_, finish in reversed(started)]
            for (text, name, case, plan, _), ours in zip(started, reversed(results)):
                assert all(map(torch.equal, ours, plan[3])), text
                if gloo_has(name, case):
                    assert all(map(torch.equal, ours, start(plan, groups[case.ranks][1], torch.clone)())), text
                    compared[name] += 1
            started = []


def check_random_operations():
    groups = {
        ranks: (dist.new_group(list(ranks)), dist.new_group(list(ranks), backend="gloo"))
        for ranks in ((0, 1), (0, 3), (1, 2), (1, 2, 3), (0, 2, 3), (2,))
    }
    groups[0, 1, 2, 3] = dist.group.WORLD, dist.new_group(backend="gloo")
    compared = Counter()
    for seed in range(int(os.environ.get("SEEDS", "1"))):
        run_sequence(seed, groups, compared)
    assert len(compared) >= (11 if torch.__version__ >= "2" else 7), compared
