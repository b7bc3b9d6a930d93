"""Whole trainings in one process, in virtual time and from one seed. docs/internals/simulation.md explains them.

Each module uses only those below it:

    __main__ runner    run seeds
    checks waits       what must hold
    training faults    one scenario: its jobs, its faults, and what its scripts have done
    job copies         test doubles of the masters and of the workers' agents
    packages planted   a copy of the package nexus for each process; earlier faults of it
    system kernel      test doubles of processes, threads, signals and clocks
    scenario world     what the seed chooses; the actors in C
"""
