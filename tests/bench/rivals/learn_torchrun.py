"""A learner under torchrun. gloo's own timeout is 30 minutes."""

from datetime import timedelta

import torch
import work

learner = work.Learner()
path = learner.folder / "checkpoint.pt"


def save(state):
    if torch.distributed.get_rank() == 0:
        torch.save(state, path.with_suffix(".new"))
        path.with_suffix(".new").replace(path)


torch.distributed.init_process_group("gloo", timeout=timedelta(seconds=10) if work.WILL_VANISH else None)
learner.average_forever(path.exists() and path, save)
