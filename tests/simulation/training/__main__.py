"""Simulates trainings, and prints the seeds that fail. A single seed prints all that its ranks do."""

import argparse
import re
import sys

from training import planted, runner, scenario


def parse_seeds(text):
    found = re.fullmatch(r"(\d+)(?:\.\.(\d+))?", text)
    seeds = found and range(int(found[1]), int(found[2] or found[1]) + 1)
    if not seeds:
        raise argparse.ArgumentTypeError(f"expected a seed or a range, such as 7 or 1..200, found {text!r}")
    return seeds


def passes(engine, seed, processes, is_verbose):
    drawn = scenario.draw(engine, seed, processes)
    if is_verbose:
        print(drawn, flush=True)
    failure = runner.run(drawn, is_verbose=is_verbose)
    if failure:
        faults = [fault.kind for fault in drawn.faults]
        option = f" --processes {processes}" * (processes > 1)
        print(f"tests/simulate {engine} {seed}{option}  # {drawn.loop} {faults}: {failure}", flush=True)
    return not failure


def finds(name, plant, seeds):
    for seed in sorted(seeds, key=lambda seed: seed < plant.first_seed):
        failure = runner.run(scenario.draw(plant.engine, seed), plant.apply)
        if isinstance(failure, AssertionError) and re.search(plant.finding, str(failure)):
            print(f"{name} is found with seed {seed}: {failure}", flush=True)
            return True
    print(f"no seed finds {name}; the last one gives: {failure}", flush=True)
    return False


def main():
    parser = argparse.ArgumentParser("tests/simulate", description=__doc__)
    parser.add_argument("engine", choices=("fixed", "elastic"))
    parser.add_argument("seeds", type=parse_seeds, nargs="+", help="such as 7, or 1..2000")
    parser.add_argument("--planted", action="store_true", help="search for each fault of planted.py instead")
    parser.add_argument("--processes", type=int, default=1, help="of each rank")
    arguments = parser.parse_args()
    seeds = [seed for some in arguments.seeds for seed in some]
    is_verbose = len(seeds) == 1
    runner.prepare(copies=0 if is_verbose else 8 * arguments.processes)
    if arguments.planted:
        results = [finds(name, one, seeds) for name, one in planted.PLANTS.items() if one.engine == arguments.engine]
    else:
        results = [passes(arguments.engine, seed, arguments.processes, is_verbose) for seed in seeds]
        print(f"{sum(results)} of {len(seeds)} seeds pass")
    return not all(results)


sys.exit(main())
