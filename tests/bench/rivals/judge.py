"""Prints the accuracy of the mean of the learners' saved models, for each second at which they were saved."""

import json
from pathlib import Path

import torch
import work

IMAGES = 2000


@torch.no_grad()
def test(model, states, images, labels):
    """Returns the mean accuracy of the networks, in percent."""
    mean = {name: sum(state[name].float() for state in states) / len(states) for name in model.state_dict()}
    model.load_state_dict(mean)
    scores = model([images] * work.SETTINGS["nets"])
    return 100 * torch.stack([one.argmax(1) == labels for one in scores]).float().mean().item()


def main():
    torch.set_num_threads(2)
    model, (images, labels) = work.make_model(), work.read_data("t10k")
    images, labels = work.scale(images[:IMAGES]), labels[:IMAGES]
    saved = [
        {int(path.stem.split("-")[1]): path for path in Path(work.SETTINGS["folder"]).glob(f"m{machine}-*.pt")}
        for machine in (1, 2, 3)
    ]
    curve = []
    for moment in sorted(set.intersection(*map(set, saved))):
        accuracy = test(model, [torch.load(paths[moment]) for paths in saved], images, labels)
        curve.append([round(moment - work.SETTINGS["began"], 1), round(accuracy, 2)])
    print(json.dumps({"curve": curve}))


if __name__ == "__main__":
    main()
