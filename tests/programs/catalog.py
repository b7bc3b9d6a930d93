"""The programs, the settings, and which of their combinations each tier runs."""

import itertools
import random
from dataclasses import dataclass

FAULTS = ("kill", "drain", "stop")


@dataclass(frozen=True)
class Size:
    samples: int
    rate: float
    length: int = 4  # epochs or steps
    side: int = 16  # of an image, in pixels


@dataclass(frozen=True)
class Program:
    """scripts/NAME.py takes the model, the data, the rate and the length, and saves into the folder out.

    model, data: as assets.py names them. loss: a function of losses.py.
    length: what ends the training: "epochs", "steps" of a trainer, or "draws": steps with random batches.
    watch: the method that gets the batch, if the model does not. torchrun: it needs that also for one process.
    warning: the beginning of the one warning that is true for this script.
    """

    model: str = ""
    data: str = ""
    loss: str = ""
    tiny: Size | None = None
    pretrained: Size | None = None
    length: str = "epochs"
    watch: str | None = None
    torchrun: bool = False
    warning: str | None = None


# Most sizes give a short last batch, and a number of batches that the processes cannot share evenly.
# A rehearsal needs 20 steps of the baseline, also with two processes.
PROGRAMS = {
    "sft_lora": Program("language", "texts", "language", Size(128, 3e-2, 96), Size(64, 3e-3, 64), "steps"),
    "dpo": Program("language", "preferences", "preference", Size(132, 3e-3), Size(84, 3e-4)),
    "grpo": Program(
        "language", "prompts", "reward", Size(66, 1e-2), Size(22, 2e-4), watch="trl:GRPOTrainer.compute_loss"
    ),
    "seq2seq": Program(
        "translator",
        "translations",
        "translation",
        Size(268, 1e-2),
        Size(84, 1e-3),
        warning="the best checkpoint of rank",
    ),
    "embeddings": Program("encoder", "pairs", "ranking", Size(260, 1e-2), Size(132, 3e-4)),
    "whisper": Program("whisper", "speech", "transcription", Size(128, 1e-2, 96), Size(32, 3e-4, 48), "steps"),
    "timm_classifier": Program("resnet", "images", "image_classes", Size(260, 3e-3), Size(196, 5e-3, side=40)),
    "diffusion": Program(
        "unet",
        "images",
        "denoising",
        Size(260, 1e-2),
        Size(100, 1e-3, side=8),
        watch="diffusers:DDPMScheduler.add_noise",
    ),
    "lightning_classifier": Program("resnet", "images", "image_classes", Size(260, 3e-3), Size(196, 5e-3, side=40)),
    "accelerate_classifier": Program("encoder", "labelled", "text_classes", Size(260, 1e-2), Size(388, 1e-3)),
    "nanogpt": Program(
        "language",
        "book",
        "language",
        Size(512, 1e-2, 80),
        Size(512, 1e-3, 320),  # the other rank does not wait for a restart, which takes as long as 100 steps
        "draws",
    ),
    "fsdp2": Program("language", "texts", "language", Size(260, 1e-2), Size(100, 1e-3), torchrun=True),
}


@dataclass(frozen=True)
class Setting:
    """A job has two ranks. victim: the one that is killed or drained."""

    elastic: bool = False
    processes: int = 1
    fault: str = "kill"
    victim: int = 0

    def __str__(self):
        return f"{'elastic' if self.elastic else 'fixed'}-{self.processes}-{self.fault}" + f"-{self.victim}" * (
            self.fault in ("kill", "drain")
        )


def cover(seed):
    """Returns trials in which each program meets each fault once. Each fault meets each kind of job."""
    draw, trials = random.Random(seed), []
    kinds = list(itertools.product((False, True), (1, 2)))
    for number, name in enumerate(draw.sample(list(PROGRAMS), len(PROGRAMS))):
        for at, fault in enumerate(FAULTS):
            trials.append((name, Setting(*kinds[(number + at) % 4], fault, draw.randrange(2))))
    return trials


def cover_on_day(seed, day):
    """Returns a quarter of these trials, of different programs. Four days in a row have all."""
    return [trial for at, trial in enumerate(cover(seed)) if (at + at // 12 - day) % 4 == 0]
