"""A learner of torchft, with the outer optimizer and the timeouts of its README and its example of DiLoCo.

With the argument "streaming", the halves of the model travel in turn, each in the background for a quarter of a cycle.
"""

import sys
from datetime import timedelta

import torch
import torchft
import work
from torchft.local_sgd import DiLoCo

learner, every = work.Learner(), work.SETTINGS["every"]
model, inner = learner.model, learner.optimizer
parts, delay = (list(model), every // 4) if "streaming" in sys.argv else ([model], 0)


def restore(state):
    model.load_state_dict(state["model"])
    inner.load_state_dict(state["inner"])


manager = torchft.Manager(
    pg=torchft.ProcessGroupGloo(timeout=timedelta(seconds=10)), timeout=timedelta(seconds=30),
    state_dict=lambda: {"model": model.state_dict(), "inner": inner.state_dict()}, load_state_dict=restore,
    replica_id=f"learner_{learner.machine}", min_replica_size=1, use_async_quorum=False,
    init_sync=False)  # all learners begin with the same seed
outer = [torch.optim.SGD(part.parameters(), lr=0.7, momentum=0.9, nesterov=True) for part in parts]
with DiLoCo(manager, parts, inner, outer, sync_every=every, fragment_sync_delay=delay):
    while True:
        learner.step()
