"""Simulates trainings, and prints the seeds that fail. A single seed prints all that its ranks do."""

import argparse
import sys

from training import runner, scenario


def parse_seeds(text):
    first, _, last = text.partition("..")
    return range(int(first), int(last or first) + 1)


def main():
    parser = argparse.ArgumentParser("tests/simulate", description=__doc__)
    parser.add_argument("engine", choices=("fixed", "elastic"))
    parser.add_argument("seeds", type=parse_seeds, nargs="+", help="such as 7, or 1..2000")
    arguments = parser.parse_args()
    seeds = [seed for some in arguments.seeds for seed in some]
    is_verbose = len(seeds) == 1
    runner.prepare(copies=0 if is_verbose else 8)
    failures = 0
    for seed in seeds:
        drawn = scenario.draw(arguments.engine, seed)
        if is_verbose:
            print(drawn, flush=True)
        if failure := runner.run(drawn, is_verbose=is_verbose):
            faults = [fault.kind for fault in drawn.faults]
            print(f"tests/simulate {arguments.engine} {seed}  # {drawn.loop} {faults}: {failure}", flush=True)
            failures += 1
    print(f"{len(seeds) - failures} of {len(seeds)} seeds pass")
    return bool(failures)


sys.exit(main())
