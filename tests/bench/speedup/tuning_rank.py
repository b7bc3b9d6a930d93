"""Fine-tunes a language model: an ordinary script with the two lines."""

import argparse
from pathlib import Path

from accuracy.workloads import load
from speedup import pacing
from speedup.training import make_training

import nexus.torch

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--data", type=Path, required=True)
parser.add_argument("--workload", required=True)
parser.add_argument("--seed", type=int, required=True)
parser.add_argument("--batches", type=int, required=True, help="of all ranks")
parser.add_argument("--epochs", type=int, default=1)
parser.add_argument("--rate-factor", type=float, default=1)
parser.add_argument("--batch-factors", type=float, nargs="+", required=True, help="for each home")
pacing.add_arguments(parser)
options = parser.parse_args()

training = make_training(
    load(options.data),
    options.workload,
    options.seed,
    options.batches,
    rate_factor=options.rate_factor,
    epochs=options.epochs,
    batch_factor=options.batch_factors[pacing.find_home()],
)
pacer = pacing.Pacer(options, training.optimizer)
run = nexus.torch.diloco(training.model, training.optimizer, training.loader)
scheduler = training.make_scheduler()
for epoch in range(options.epochs):
    training.samples.epoch = epoch
    for batch in training.loader:
        with pacer.pad(run):
            training.compute_gradients(batch)
        training.optimizer.step()
        scheduler.step()
