"""Notices that a script begins to test its model before its loop has asked for the end of the epoch.

Ignite and other loops take ``len(loader)`` batches with ``next``, so the loader learns only later that its epoch is
over. But after the step of the last batch, the next forward pass of the model is a test, unless the script makes
such a forward pass after other steps too.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, cast

import torch

from nexus.torch.core.rank import uncompiled


class EvaluationDetector:
    """A detector of the test that follows the last step of an epoch, so that the ranks can merge before that test.

    Its forward hook exists only from a step to the end of the batch, so ``torch.compile`` does not see the hook in the
    training. The *mode* of a forward pass says whether gradients are enabled, and whether each model is in training.
    """

    def __init__(self, models: Sequence[torch.nn.Module], before_test: Callable[[], None]):
        """``before_test`` is called before the first forward pass of the test. Only ``watch`` installs a hook."""
        self._models = models
        self._before_test = before_test
        # The modes of the forward passes after the steps of other batches. None until such a batch was watched.
        self._usual_modes: set[tuple[bool, ...]] | None = None
        self._hook: Any = None

    def watch(self, is_last: bool) -> None:
        """Watches the forward passes from the last step of a batch to the end of that batch.

        Args:
            is_last: Whether this is the last batch of the epoch. There, a forward pass in an unusual mode begins the
                test. Other batches show which modes are usual.
        """
        self.stop()
        if is_last and self._usual_modes is None:
            return
        usual_modes = self._usual_modes or set()
        self._usual_modes = usual_modes
        parameter_ids = set[int]()
        for model in self._models:
            parameter_ids.update(map(id, model.parameters()))

        def before_forward(module: torch.nn.Module, _: Any) -> None:
            """Learns the mode of a forward pass of the models, or in the last batch reports a new mode as the test."""
            mode = (torch.is_grad_enabled(), *(model.training for model in self._models))
            if mode in usual_modes or id(next(module.parameters(), None)) not in parameter_ids:
                return
            if not is_last:
                usual_modes.add(mode)
                return
            self.stop()
            # An exchange keeps the buffers that it makes, so they must not be inference tensors.
            with cast(Any, torch).inference_mode(mode=False):
                self._before_test()

        self._hook = torch.nn.modules.module.register_module_forward_pre_hook(uncompiled(before_forward))

    def stop(self) -> None:
        """Removes the forward hook, if there is a hook."""
        hook = self._hook
        self._hook = None
        if hook:
            hook.remove()
