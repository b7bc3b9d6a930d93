"""Writes the results as tables in Markdown. A table gets a list of runs, one for each seed, for each of its rows."""

from __future__ import annotations

import statistics
from collections.abc import Iterable, Sequence

from speedup import figures
from speedup.figures import Estimate
from speedup.records import subtract
from speedup.results import References, Run, count_parameters

Runs = Sequence[Run]


def format_table(rows: Sequence[dict[str, str]]) -> str:
    lines = [list(rows[0]), ["---"] * len(rows[0]), *(list(row.values()) for row in rows)]
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def format_estimates(estimates: Sequence[Estimate]) -> str:
    """Returns the mean and the range. Bounds have no mean, so then it lists all."""
    if len(estimates) == 1 or any(estimate.relation for estimate in estimates):
        return ", ".join(map(str, estimates))
    values = [estimate.value for estimate in estimates]
    return f"{statistics.mean(values):.2f} ({min(values):.2f} to {max(values):.2f})"


def format_seconds(values: Iterable[float | None], bound: float | None = None) -> str:
    """Returns the mean of the known values. All runs must meet a bound."""
    values = list(values)
    known = [value for value in values if value is not None]
    text = f"{statistics.mean(known):.0f}" if known else "-"
    if bound is None:
        return text
    is_met = len(known) == len(values) and max(known) <= bound
    return f"{text} (at most {bound:g}: {'met' if is_met else 'missed'})"


def format_homes(values: Iterable[Sequence[int]], unit: float = 1, digits: int = 0) -> str:
    """Returns the mean of the runs for each home."""
    return "; ".join(f"{statistics.mean(home) / unit:.{digits}f}" for home in zip(*values, strict=True))


def format_aim(runs: Runs) -> str:
    aim = runs[0].row.aim
    if aim is None:
        return ""
    least = [0 if run.speed_up.relation == "<" else run.speed_up.value for run in runs]
    return f"{aim:g}: {'met' if statistics.mean(least) >= aim else 'missed'}"


def describe_row(runs: Runs) -> dict[str, str]:
    row = runs[0].row
    finished = sum(run.measurement.is_finished for run in runs)
    is_disturbed = any(run.measurement.is_disturbed for run in runs)
    return {
        "row": f"{row.name} (disturbed)" if is_disturbed else row.name,
        "uplink, Mbit/s": f"{row.uplink_mbit(count_parameters(row, runs[0].references)):.3g}",
        "finished": f"{finished} of {len(runs)}",
    }


def describe_course(runs: Runs, ends: Sequence[float | None]) -> dict[str, str]:
    """ends: the time at which each run counts as ended."""
    row = runs[0].row
    measured = [run.measurement for run in runs]
    after_last_step = [subtract(end, one.last_step) for end, one in zip(ends, measured, strict=True)]
    return {
        "until the first step, s": format_seconds((one.first_step for one in measured), row.bounds.first_step),
        "steps, s": format_seconds(subtract(one.last_step, one.first_step) for one in measured),
        "after the last step, s": format_seconds(after_last_step, row.bounds.after_last_step),
        "total, s": format_seconds(ends, row.bounds.total),
        "least total, s": f"{figures.least_seconds(row):.0f}",
        "newcomer trains after, s": format_seconds((one.newcomer for one in measured), row.bounds.newcomer),
        "steps of each home": format_homes(one.steps for one in measured),
        "sent by each home, MB": format_homes((one.sent_bytes for one in measured), unit=1e6, digits=1),
    }


def describe_speed_up(runs: Runs) -> dict[str, str]:
    losses = [run.measurement.loss for run in runs if run.measurement.loss is not None]
    return {
        "speed-up": format_estimates([run.speed_up for run in runs]),
        "aim": format_aim(runs),
        "limit": format_estimates([run.limit for run in runs]),
        "test loss": f"{statistics.mean(losses):.4f}" if losses else "-",
    }


def speed_up_table(rows: Sequence[Runs]) -> str:
    """Its times end with the download of the model."""
    lines = []
    for runs in rows:
        ends = [run.measurement.model for run in runs]
        lines.append(describe_row(runs) | describe_speed_up(runs) | describe_course(runs, ends))
    return format_table(lines)


def whole_job_table(rows: Sequence[Runs]) -> str:
    """Its times end with the success of the job."""
    lines = []
    for runs in rows:
        ends = [run.measurement.succeeded for run in runs]
        speed_up = describe_speed_up(runs)["speed-up"] if runs[0].references else "-"
        lines.append(describe_row(runs) | describe_course(runs, ends) | {"speed-up": speed_up})
    return format_table(lines)


def references_table(seeds: dict[int, References], steps: int) -> str:
    lines = []
    for seed, references in seeds.items():
        line = {"test loss without Nexus": f"seed {seed}"}
        for length, loss in references.one_machine.items():
            line[f"one machine, {length} steps"] = f"{loss:.4f}"
        for factor, loss in references.synchronous.items():
            speed_up = figures.speed_up(references.one_machine, loss, step_seconds=1, seconds=steps)
            line[f"synchronous, rate times {factor}"] = f"{loss:.4f} (speed-up {speed_up})"
        lines.append(line)
    return format_table(lines)


def list_warnings(runs: Iterable[Run], build: str) -> list[str]:
    warnings = []
    for run in runs:
        name = f"{run.row.name}, seed {run.seed}"
        if not run.measurement.is_finished:
            warnings.append(f"{name}: the job has failed or run out of time, or its model is missing.")
        if run.measurement.is_disturbed:
            warnings.append(
                f"{name}: the processor could not keep the pace. Steps took {run.measurement.overrun:.1%} too long, "
                f"and the cores were {run.measurement.busy:.0%} busy. The next call measures it again."
            )
        if run.build != build:
            warnings.append(f"{name}: the result is from another build. --again measures it again.")
    return warnings
