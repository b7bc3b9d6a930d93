"""A learner of Nexus with the two lines, in a fixed or an elastic job."""

import torch
import work

import nexus.torch

learner, loader = work.Learner(), torch.utils.data.DataLoader(range(100_000))
options = {"every": work.SETTINGS["every"], "codec": "none"} if work.SETTINGS["is_equal"] else {}
nexus.torch.diloco(learner.model, learner.optimizer, loader, **options)
for _ in loader:
    learner.step()
