"""accuracy_bench - what codecs, DiLoCo and elastic jobs do to the result of a training

Each part has a file in accuracy/ that says how it measures.
"""

from __future__ import annotations

import argparse
from pathlib import Path

from accuracy import elastic, fashion, language, replicas, weights
from accuracy.cluster import BUILD
from accuracy.trainings import DOCUMENTATION, FORTUNES

PARTS = {"fashion-mnist": (fashion.measure, [fashion.DATA]), "language": (language.measure, [DOCUMENTATION, FORTUNES]),
         "elastic": (elastic.measure, [DOCUMENTATION]),
         "weights": (weights.measure, [DOCUMENTATION]), "replicas": (replicas.measure, [DOCUMENTATION])}


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/bench/run accuracy", description="""Compares the results of trainings:
        Fashion-MNIST with each codec, and a language model with DiLoCo, in an elastic job, with
        bfloat16 or sparse weights, and on replicas of unequal size.
        TORCH_PYTHON names the Python of the ranks. All parts take several hours.""")
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)}; default: all")
    parser.add_argument("--quick", action="store_true", help="one seed and a fifth of the steps")
    parser.add_argument("--seeds", type=int, metavar="N", help="trainings with each method; default: 3")
    parser.add_argument("--only", metavar="NAMES", type=lambda names: names.split(","),
                        help="these methods, and what they need; for example: int4,DiLoCo,synchronous")
    parser.add_argument("--results", metavar="FOLDER", default=BUILD / "accuracy",
                        help="keeps finished trainings of the language model, which are not repeated; "
                             "default: %(default)s")
    parser.add_argument("--pictures", metavar="FOLDER", help="also draw accuracy.svg")
    parser.add_argument("--epochs", type=int, metavar="N", help="of Fashion-MNIST; default: 10")
    parser.add_argument("--json", action="store_true", help="for Fashion-MNIST, a JSON document instead of a table")
    options = parser.parse_args()
    options.parts = options.parts or list(PARTS)
    options.epochs = options.epochs or (2 if options.quick else 10)
    options.seeds = options.seeds or (1 if options.quick else 3)
    for part in options.parts:
        if part not in PARTS:
            parser.error(f"there is no part {part}: choose from {', '.join(PARTS)}")
        for data in PARTS[part][1]:
            if not Path(data).exists():
                parser.exit(69, f"{parser.prog}: {data} is missing: cmake/packages build bench installs it\n")
    for part in options.parts:
        PARTS[part][0](options)


if __name__ == "__main__":
    main()
