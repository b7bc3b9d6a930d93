"""Trains a small network for each of several seeds, and prints the test results of the common models. See quality.py.

The networks are layers of one model. They share no weight and no batch, and SGD treats each weight by itself, so they learn independently.
"""

import copy
import json
import os
import sys
import time

import torch
import work

LEARNERS, EVERY, WIDTH, SEEDS = 3, 20, 190, 8
STAGES = work.SETTINGS["stages"]
TRAIN, TEST = work.read_data("train"), work.read_data("t10k")


class Nets(torch.nn.Module):
    def __init__(self):
        super().__init__()
        nets = [work.make_net(WIDTH, seed).parameters() for seed in range(SEEDS)]
        self.stacks = torch.nn.ParameterList(torch.stack([one.detach().t() for one in same]) for same in zip(*nets))

    def forward(self, values):
        """values: by seed and sample."""
        for at in range(0, len(self.stacks), 2):
            values = torch.baddbmm(self.stacks[at + 1].unsqueeze(1), values.relu() if at else values, self.stacks[at])
        return values


class Learner:
    """With every method, a rank draws the same batches."""

    def __init__(self, rank):
        self.model, self._random = Nets(), torch.Generator().manual_seed(rank)
        self.optimizer, self.steps = work.make_optimizer(self.model), 0

    def step(self):
        batch = torch.randint(len(TRAIN[1]), (SEEDS, work.BATCH), generator=self._random)
        self.optimizer.zero_grad()
        scores = self.model(work.scale(TRAIN[0][batch]))
        (SEEDS * torch.nn.functional.cross_entropy(scores.flatten(0, 1), TRAIN[1][batch].flatten())).backward()
        self.optimizer.step()
        self.steps += 1


@torch.no_grad()
def test(model):
    """Returns the accuracy of each seed."""
    answers = torch.cat([model(work.scale(part).expand(SEEDS, -1, -1)).argmax(2) for part in TEST[0].split(500)], 1)
    return (100 * (answers == TEST[1]).float().mean(1)).tolist()


def compute(every, rate, momentum):
    """All learners in this process. They wait for each exchange, which applies Nesterov's method to their mean change."""
    learners, common = [Learner(rank) for rank in range(LEARNERS)], Nets()
    outer = torch.optim.SGD(common.parameters(), lr=rate, momentum=momentum, nesterov=momentum > 0)
    for step in range(1, STAGES[-1] + 1):
        for learner in learners:
            learner.step()
        if step % every == 0:
            for base, *own in zip(common.parameters(), *(learner.model.parameters() for learner in learners)):
                base.grad = base.detach() - sum(one.detach() for one in own) / LEARNERS
            outer.step()
            for learner in learners:
                learner.model.load_state_dict(common.state_dict())
        if step in STAGES:
            print("result", json.dumps({"stage": step, "steps": LEARNERS * step, "accuracy": test(common)}))


def train_in_job():
    """Each stage is an epoch, after which the model is the common one."""
    import nexus.torch

    learner = Learner(int(os.environ["NEXUS_RANK"]))
    with nexus.torch.DiLoCo(learner.model, learner.optimizer, every=EVERY) as run:
        results = []
        for epoch in run.epochs(len(STAGES)):
            for _ in run.batches(LEARNERS * (STAGES[epoch] - [0, *STAGES][epoch])):
                began = time.time()
                learner.step()
                time.sleep(max(began + work.SETTINGS["step"] - time.time(), 0))
                run.step()
            results.append((STAGES[epoch], learner.steps, copy.deepcopy(learner.model)))
    for stage, steps, model in results:  # only now, because the other ranks of an elastic job would not wait for a test
        print("result", json.dumps({"stage": stage, "steps": steps, "accuracy": [] if run.rank else test(model)}))


if __name__ == "__main__":
    compute(*json.loads(sys.argv[1])) if sys.argv[1:] else train_in_job()
