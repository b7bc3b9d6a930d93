"""Draws the speed-up against the uplink. As a program, it prints the picture of published.csv."""

from __future__ import annotations

import csv
import itertools
import math
import statistics
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from accuracy.picture import STYLE
from speedup.results import Run, count_parameters

PUBLISHED = Path(__file__).with_name("published.csv")
WIDTH, HEIGHT = 860, 440
LEFT, RIGHT, TOP, BOTTOM = 80, 550, 56, 360
TITLE = "Speed-up of four homes over one machine, from the start to the model"
COLOURS = {"limit": "#8c959f", "fixed": "#218bff", "elastic": "#e16f24"}


@dataclass(frozen=True)
class Point:
    """A speed-up at one uplink: the mean and the range of the seeds."""

    kind: str  # a key of COLOURS
    has_fast_worker: bool
    ratio: float
    uplink_mbit: float
    mean: float
    lowest: float
    highest: float


def summarize(runs: Sequence[Run]) -> list[Point]:
    """Returns a point for each row of the runs, and a point for its limit."""
    points = []
    for row in dict.fromkeys(run.row for run in runs):
        seeds = [run for run in runs if run.row == row]
        uplink_mbit = row.uplink_mbit(count_parameters(row, seeds[0].references))
        job = "elastic" if row.is_elastic else "fixed"
        speed_ups = {job: [run.speed_up.value for run in seeds], "limit": [run.limit.value for run in seeds]}
        for kind, values in speed_ups.items():
            mean = statistics.mean(values)
            points.append(Point(kind, row.has_fast_worker, row.ratio, uplink_mbit, mean, min(values), max(values)))
    return points


def read_published() -> list[Point]:
    """Returns a point for each published row, and a point for its limit. A row with one seed has no range."""
    points = []
    for row in csv.DictReader(PUBLISHED.read_text().splitlines()):
        has_fast_worker = row["fast_worker"] == "yes"
        ratio = float(row["ratio"])
        uplink_mbit = float(row["uplink_mbit"])
        mean = float(row["speed_up"])
        lowest = float(row["lowest"] or mean)
        highest = float(row["highest"] or mean)
        limit = float(row["limit"])
        points.append(Point(row["job"], has_fast_worker, ratio, uplink_mbit, mean, lowest, highest))
        points.append(Point("limit", has_fast_worker, ratio, uplink_mbit, limit, limit, limit))
    return points


@dataclass(frozen=True)
class Axes:
    """Places ratios on a logarithmic scale, with the fastest uplink on the right, and speed-ups on a linear one."""

    fastest: float
    slowest: float
    highest: int

    def x(self, ratio: float) -> float:
        span = math.log(self.slowest / self.fastest)
        share = math.log(self.slowest / ratio) / span if span else 0.5
        return round(LEFT + share * (RIGHT - LEFT), 1)

    def y(self, speed_up: float) -> float:
        return round(BOTTOM - speed_up / self.highest * (BOTTOM - TOP), 1)


def draw_axes(axes: Axes, uplinks: dict[float, float]) -> list[str]:
    parts = []
    for speed_up in range(axes.highest + 1):
        y = axes.y(speed_up)
        kind = "zero" if speed_up == 1 else "grid"
        parts.append(f'<line class="{kind}" x1="{LEFT - 20}" x2="{RIGHT + 20}" y1="{y}" y2="{y}"/>')
        parts.append(f'<text x="{LEFT - 30}" y="{y + 4}" text-anchor="end">{speed_up}</text>')
    parts.append(f'<text x="{RIGHT + 30}" y="{axes.y(1) + 4}">as fast as one machine</text>')
    for ratio, mbit in uplinks.items():
        x = axes.x(ratio)
        parts.append(f'<text class="name" x="{x}" y="{BOTTOM + 20}" text-anchor="middle">{mbit:.3g} Mbit/s</text>')
        parts.append(f'<text x="{x}" y="{BOTTOM + 38}" text-anchor="middle">{ratio:g}</text>')
    caption = "uplink of a home, and the steps in which it carries the model in float32"
    parts.append(f'<text x="{(LEFT + RIGHT) / 2}" y="{BOTTOM + 64}" text-anchor="middle">{caption}</text>')
    return parts


def draw_marker(point: Point, x: float, y: float) -> str:
    """Draws a ring for a job with a worker beside the master, and a disc for any other job."""
    colour = COLOURS[point.kind]
    if point.has_fast_worker:
        return f'<circle cx="{x}" cy="{y}" r="8" fill="none" stroke="{colour}" stroke-width="2"/>'
    return f'<circle cx="{x}" cy="{y}" r="4" fill="{colour}"/>'


def draw_series(axes: Axes, ratios: Sequence[float], series: dict[float, Point], legend_y: int) -> list[str]:
    """Draws points of one kind, with their ranges as bars. No line crosses a ratio that was not measured."""
    first = next(iter(series.values()))
    stroke = f'stroke="{COLOURS[first.kind]}"'
    dashes = ' stroke-dasharray="6 4"' if first.has_fast_worker else ""
    parts = []
    for point in series.values():
        x = axes.x(point.ratio)
        parts.append(f'<path d="M{x},{axes.y(point.lowest)} V{axes.y(point.highest)}" {stroke}/>')
        parts.append(draw_marker(point, x, axes.y(point.mean)))
    for left, right in itertools.pairwise(ratios):
        if left in series and right in series:
            corners = " ".join(f"{axes.x(ratio)},{axes.y(series[ratio].mean)}" for ratio in (left, right))
            parts.append(f'<polyline points="{corners}" fill="none" {stroke} stroke-width="2"{dashes}/>')
    label = f"{first.kind}, worker beside the master" if first.has_fast_worker else first.kind
    parts.append(draw_marker(first, RIGHT + 46, legend_y))
    parts.append(f'<text class="name" x="{RIGHT + 64}" y="{legend_y + 4}">{label}</text>')
    return parts


def draw_points(points: Sequence[Point]) -> str:
    """Returns an SVG of the points."""
    uplinks = {point.ratio: point.uplink_mbit for point in points}
    highest = max(point.highest for point in points)
    axes = Axes(fastest=min(uplinks), slowest=max(uplinks), highest=math.ceil(highest))
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" role="img">',
        f"<title>{TITLE}</title>",
        STYLE,
        f'<rect class="paper" width="{WIDTH}" height="{HEIGHT}"/>',
        f'<text class="title" x="16" y="28">{TITLE}</text>',
        *draw_axes(axes, uplinks),
    ]
    legend_y = TOP
    for kind, has_fast_worker in itertools.product(COLOURS, (False, True)):
        series = {
            point.ratio: point for point in points if (point.kind, point.has_fast_worker) == (kind, has_fast_worker)
        }
        if series:
            parts += draw_series(axes, sorted(uplinks), series, legend_y)
            legend_y += 24
    return "\n".join([*parts, "</svg>", ""])


def draw(runs: Sequence[Run]) -> str:
    """Returns an SVG of runs that fine-tune on equal homes."""
    return draw_points(summarize(runs))


if __name__ == "__main__":
    print(draw_points(read_published()), end="")
