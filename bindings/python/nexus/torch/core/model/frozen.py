"""What the log says about frozen parameters that differ between the ranks."""

from __future__ import annotations

from collections.abc import Sequence

SEED = "call torch.manual_seed before the model is made, and give all workers the same files"


def name_some(names: Sequence[str]) -> str:
    return ", ".join(names[:3]) + f" and {len(names) - 3} more" * (len(names) > 3)


def explain_drift(names: Sequence[str]) -> str:
    return (f"the ranks end with different models: the script has changed the frozen {name_some(names)} on each rank in another "
            "way, and frozen parameters are not exchanged. Call run.merge() before it changes them; a moving average that "
            "changes in each step needs no repair")
