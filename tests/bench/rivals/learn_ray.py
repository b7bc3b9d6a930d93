"""The driver of Ray Train, and its learners."""

import tempfile

import ray.train
import ray.train.torch
import torch
import work


def save(state):
    with tempfile.TemporaryDirectory() as folder:
        checkpoint = None
        if ray.train.get_context().get_world_rank() == 0:
            torch.save(state, folder + "/state.pt")
            checkpoint = ray.train.Checkpoint.from_directory(folder)
        ray.train.report({}, checkpoint=checkpoint)


def train():
    last = ray.train.get_checkpoint()
    work.Learner().average_forever(last and last.path + "/state.pt", save)


scaling, group = ({"elastic_resize_monitor_interval_s": 5}, {"timeout_s": 10}) if work.WILL_VANISH else ({}, {})
ray.init(address="auto")
ray.train.torch.TorchTrainer(
    train,
    scaling_config=ray.train.ScalingConfig(num_workers=(2, 3), **scaling),
    torch_config=ray.train.torch.TorchConfig(backend="gloo", **group),
    run_config=ray.train.RunConfig(
        storage_path=work.SETTINGS["folder"] + "/storage",
        failure_config=ray.train.FailureConfig(max_failures=10),
        checkpoint_config=ray.train.CheckpointConfig(num_to_keep=2),
    ),
).fit()
