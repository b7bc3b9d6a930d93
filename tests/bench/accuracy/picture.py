"""Draws the accuracy of several methods."""

from typing import NamedTuple

LEFT, RIGHT, TOP, ROW, WIDTH = 130, 130, 78, 34, 860

STYLE = """<style>
  text { font: 13px system-ui, sans-serif; fill: #59636e; }
  text.title { font-size: 16px; font-weight: 600; fill: #1f2328; } text.name { fill: #1f2328; }
  .paper { fill: #fff; } .allowed { fill: #ddf4ff; } .grid { stroke: #d1d9e0; } .zero { stroke: #59636e; }
  .run { fill: none; stroke: #0969da; } .mean { fill: #0969da; }
  @media (prefers-color-scheme: dark) {
    text { fill: #9198a1; } text.title, text.name { fill: #f0f6fc; }
    .paper { fill: #0d1117; } .allowed { fill: #121d2f; } .grid { stroke: #3d444d; } .zero { stroke: #9198a1; }
    .run { stroke: #58a6ff; } .mean { fill: #58a6ff; }
  }
</style>"""


class Row(NamedTuple):
    name: str
    runs: list[float]  # differences in points
    note: str


def draw(title: str, allowed: float, rows: list[Row]) -> str:
    """Returns an SVG. Each row has a ring for each run, and a disc for their mean. Differences up to ``allowed``
    lie in a shaded area."""
    reach = max(allowed, *(abs(run) for row in rows for run in row.runs)) * 1.1
    height = TOP + ROW * len(rows) + 36
    bottom = height - 36

    def x_of(points: float) -> float:
        return round(LEFT + (points + reach) / (2 * reach) * (WIDTH - LEFT - RIGHT), 1)

    out = [f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" role="img">',
           f"<title>{title}</title>", STYLE, f'<rect class="paper" width="{WIDTH}" height="{height}"/>',
           f'<text class="title" x="16" y="28">{title}</text>',
           f'<text x="{x_of(0)}" y="{TOP - 14}" text-anchor="middle">difference in points</text>',
           f'<text x="{WIDTH - 16}" y="{TOP - 14}" text-anchor="end">sent in a step</text>',
           f'<rect class="allowed" x="{x_of(-allowed)}" y="{TOP}" width="{x_of(allowed) - x_of(-allowed):.1f}" '
           f'height="{bottom - TOP}"/>']
    step = next(step for step in (0.1, 0.2, 0.5, 1, 2, 5, 10, 20, 50) if reach / step < 6)
    for i in range(-int(reach / step), int(reach / step) + 1):
        x = x_of(i * step)
        out += [f'<line class="{"grid" if i else "zero"}" x1="{x}" x2="{x}" y1="{TOP}" y2="{bottom}"/>',
                f'<text x="{x}" y="{bottom + 20}" text-anchor="middle">{f"{i * step:+.1f}" if i else 0}</text>']
    for i, row in enumerate(rows):
        y = TOP + ROW * i + ROW // 2
        out += [f'<text class="name" x="16" y="{y + 4}">{row.name}</text>',
                f'<text x="{WIDTH - 16}" y="{y + 4}" text-anchor="end">{row.note}</text>']
        out += [f'<circle class="run" cx="{x_of(run)}" cy="{y}" r="3.5"/>' for run in row.runs]
        out.append(f'<circle class="mean" cx="{x_of(sum(row.runs) / len(row.runs))}" cy="{y}" r="6"/>')
    return "\n".join([*out, "</svg>", ""])
