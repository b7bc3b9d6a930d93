"""Draws the speed-up against the uplink."""

from __future__ import annotations

import math
import statistics
from collections.abc import Sequence
from dataclasses import dataclass

from accuracy.picture import STYLE
from speedup.results import Run, count_parameters

WIDTH, HEIGHT = 860, 440
LEFT, RIGHT, TOP, BOTTOM = 80, 590, 56, 360
TITLE = "Speed-up of four homes over one machine, from the start to the model"
DASHED = 'stroke-dasharray="6 4"'


@dataclass(frozen=True)
class Line:
    """The rows of one kind. With ``is_limit`` it shows their limit instead of their speed-up."""

    label: str
    colour: str
    has_fast_worker: bool
    is_elastic: bool = False
    is_limit: bool = False

    def shows(self, run: Run) -> bool:
        is_of_kind = self.is_limit or run.row.is_elastic == self.is_elastic
        return is_of_kind and run.row.has_fast_worker == self.has_fast_worker

    def find_points(self, runs: Sequence[Run]) -> dict[float, list[float]]:
        """Returns the values of the seeds by the ratio."""
        points: dict[float, dict[int, float]] = {}
        for run in filter(self.shows, runs):
            points.setdefault(run.row.ratio, {})[run.seed] = (run.limit if self.is_limit else run.speed_up).value
        return {ratio: list(points[ratio].values()) for ratio in sorted(points)}


LINES = (
    Line("limit, with a fast worker", "#8c959f", has_fast_worker=True, is_limit=True),
    Line("limit", "#8c959f", has_fast_worker=False, is_limit=True),
    Line("fixed, with a fast worker", "#218bff", has_fast_worker=True),
    Line("fixed", "#218bff", has_fast_worker=False),
    Line("elastic, with a fast worker", "#e16f24", has_fast_worker=True, is_elastic=True),
    Line("elastic", "#e16f24", has_fast_worker=False, is_elastic=True),
)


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
    for ratio, mbit in uplinks.items():
        x = axes.x(ratio)
        parts.append(f'<text class="name" x="{x}" y="{BOTTOM + 20}" text-anchor="middle">{mbit:.3g} Mbit/s</text>')
        parts.append(f'<text x="{x}" y="{BOTTOM + 38}" text-anchor="middle">{ratio:g}</text>')
    caption = "uplink of a home, and the steps in which it carries the model in float32"
    parts.append(f'<text x="{(LEFT + RIGHT) / 2}" y="{BOTTOM + 64}" text-anchor="middle">{caption}</text>')
    return parts


def draw_line(axes: Axes, line: Line, points: dict[float, list[float]], legend_y: int) -> list[str]:
    """Draws the mean of the seeds as a disc, and their range as a bar."""
    stroke = f'stroke="{line.colour}" stroke-width="2" {DASHED if line.has_fast_worker else ""}'
    corners = []
    parts = []
    for ratio, values in points.items():
        x = axes.x(ratio)
        y = axes.y(statistics.mean(values))
        corners.append(f"{x},{y}")
        parts.append(f'<path d="M{x},{axes.y(min(values))} V{axes.y(max(values))}" stroke="{line.colour}"/>')
        parts.append(f'<circle cx="{x}" cy="{y}" r="4" fill="{line.colour}"/>')
    parts.append(f'<polyline points="{" ".join(corners)}" fill="none" {stroke}/>')
    parts.append(f'<path d="M{RIGHT + 40},{legend_y} h28" {stroke}/>')
    parts.append(f'<text class="name" x="{RIGHT + 76}" y="{legend_y + 4}">{line.label}</text>')
    return parts


def draw(runs: Sequence[Run]) -> str:
    """Returns an SVG of runs that fine-tune on equal homes."""
    uplinks = {run.row.ratio: run.row.uplink_mbit(count_parameters(run.row, run.references)) for run in runs}
    highest = max(max(run.limit.value, run.speed_up.value) for run in runs)
    axes = Axes(fastest=min(uplinks), slowest=max(uplinks), highest=math.ceil(highest))
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" role="img">',
        f"<title>{TITLE}</title>",
        STYLE,
        f'<rect class="paper" width="{WIDTH}" height="{HEIGHT}"/>',
        f'<text class="title" x="16" y="28">{TITLE}</text>',
        *draw_axes(axes, uplinks),
    ]
    for number, line in enumerate(line for line in LINES if line.find_points(runs)):
        parts += draw_line(axes, line, line.find_points(runs), legend_y=TOP + 24 * number)
    return "\n".join([*parts, "</svg>", ""])
