"""A learner of Nexus, in a fixed or an elastic job."""

import work

import nexus.torch

learner = work.Learner()
with nexus.torch.DiLoCo(learner.model, learner.optimizer, every=work.SETTINGS["every"]) as run:
    for _ in run.batches(100_000):
        learner.step()
        run.step()
