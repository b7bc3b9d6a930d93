"""A learner of torchft, with the outer optimizer of its example of DiLoCo. The short timeouts follow that too; the defaults are 60 s.

Unless the settings are equal, the halves of the model travel in turn, each in the background.
Its quantization needs a GPU.
"""

from datetime import timedelta

import torch
import torchft
import work
from torchft.local_sgd import DiLoCo

learner, every = work.Learner(), work.SETTINGS["every"]
model, inner = learner.model, learner.optimizer
parts, delay = ([model], 0) if work.SETTINGS["is_equal"] else (list(model), work.SETTINGS["overlap"] // 2)


def restore(state):
    model.load_state_dict(state["model"])
    inner.load_state_dict(state["inner"])


group_seconds, manager_seconds = (10, 30) if work.WILL_VANISH else (60, 60)
manager = torchft.Manager(
    pg=torchft.ProcessGroupGloo(timeout=timedelta(seconds=group_seconds)),
    timeout=timedelta(seconds=manager_seconds),
    state_dict=lambda: {"model": model.state_dict(), "inner": inner.state_dict()},
    load_state_dict=restore,
    replica_id=f"learner_{learner.machine}",
    min_replica_size=1,
    use_async_quorum=False,
    init_sync=False,
)  # all learners begin with the same seed
outer = [torch.optim.SGD(part.parameters(), lr=0.7, momentum=0.9, nesterov=True) for part in parts]
with DiLoCo(manager, parts, inner, outer, sync_every=every, fragment_sync_delay=delay):
    while True:
        learner.step()
