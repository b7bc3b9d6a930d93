"""Notices the test after a pass whose end the loop does not ask for.

Ignite and other loops take ``len(loader)`` batches with ``next``, so the loader learns only later that its pass is
over. But after the step of the last batch, the next forward pass of the model is a test, unless the script makes
such a pass after other steps too.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, cast

import torch

from nexus.torch.core.rank import uncompiled


class LastBatch:
    """before_test: is called before the first forward pass of that test.

    The hook exists only from a step to the end of its batch, so ``torch.compile`` does not see it in the training.
    """

    def __init__(self, models: Sequence[torch.nn.Module], before_test: Callable[[], None]):
        self._models, self._before_test = models, before_test
        self._usual: set[tuple[bool, ...]] | None = None  # the modes of forward passes after the steps of other batches
        self._hook: Any = None

    def watch(self, is_last: bool) -> None:
        """A batch has had all its steps."""
        self.stop()
        if is_last and self._usual is None:
            return
        usual = self._usual = self._usual or set()
        ours = {id(one) for model in self._models for one in model.parameters()}

        def look(module: torch.nn.Module, _: Any) -> None:
            mode = (torch.is_grad_enabled(), *(model.training for model in self._models))
            if mode in usual or id(next(module.parameters(), None)) not in ours:
                return
            if not is_last:
                usual.add(mode)
                return
            self.stop()
            with cast(Any, torch).inference_mode(False):  # an exchange keeps the buffers that it makes
                self._before_test()

        self._hook = torch.nn.modules.module.register_module_forward_pre_hook(uncompiled(look))

    def stop(self) -> None:
        """The batch has ended."""
        hook, self._hook = self._hook, None
        if hook:
            hook.remove()
