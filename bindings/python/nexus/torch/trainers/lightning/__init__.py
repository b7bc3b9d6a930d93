"""The callbacks for the ``Trainer`` of Lightning."""

from __future__ import annotations

from typing import Any

from nexus.torch.explicit import DiLoCo, Refusal
from nexus.torch.trainers.lightning.callback import find_package
from nexus.torch.trainers.lightning.elastic import ElasticLightningCallback
from nexus.torch.trainers.lightning.fixed import FixedLightningCallback


def connect(run: DiLoCo, trainer: Any) -> None:
    """Adds the DiLoCo callback to a trainer. Raises :class:`Refusal` if the trainer cannot train with DiLoCo."""
    package = find_package(trainer)
    strategy = trainer.strategy
    device_count = max(trainer.num_devices * trainer.num_nodes, strategy.world_size)
    if isinstance(strategy, (package.strategies.DeepSpeedStrategy, package.strategies.FSDPStrategy)):
        raise Refusal(
            f"Nexus cannot reach the weights in a {type(strategy).__name__}: use ModelParallelStrategy with "
            "fully_shard, which is FSDP2"
        )
    if device_count != run.processes:
        raise Refusal(
            f"the trainer has the strategy {type(strategy).__name__} with {device_count} devices, and the rank has "
            f"{run.processes} processes. For a parallel training of its own, submit the job with --processes instead "
            "of launch: torchrun, and give the trainer as many devices; otherwise give it devices=1"
        )

    # The class gets its base ``Callback`` here, because this module does not import Lightning.
    implementation = ElasticLightningCallback if run.is_elastic else FixedLightningCallback
    callback_class = type("DiLoCoCallback", (implementation, package.Callback), {})
    callback = callback_class(run, trainer)
    # As the first callback, it lets the other callbacks see the common model.
    trainer.callbacks.insert(0, callback)
    # Only the first process of rank 0 logs.
    package.utilities.rank_zero_only.rank = run.rank * run.processes + run.process
