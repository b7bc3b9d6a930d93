"""A learner of Nexus with the two lines, in a fixed or an elastic job."""

import torch
import work

import nexus.torch

learner, loader = work.Learner(), torch.utils.data.DataLoader(range(100_000))
options = {"every": work.SETTINGS["every"], "codec": "none"} if work.SETTINGS["is_equal"] else {}
run = nexus.torch.diloco(learner.model, learner.optimizer, loader, **options)
for _ in loader:
    if run.is_void and run.steps:  # Another rank computes this step, so it gets no mark and no padding.
        learner.optimizer.step()
    else:
        learner.step()
