// Curves: a large one that shows the value under the pointer, and a small one for lists.
import uPlot from "uplot";
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { date, duration, number, words } from "./format.js";
import { html } from "./ui.js";

const scheme = matchMedia("(prefers-color-scheme: dark)");
const colour = (name) => getComputedStyle(document.documentElement).getPropertyValue(name).trim();
const short = (value) => (Math.abs(value) >= 10000 ? `${number(value / 1000)}k` : number(value));

function timeLabels(plot, all, axis, space, step) {
  const parts = step >= 86400 ? { day: "numeric", month: "short" } : { timeStyle: step < 60 ? "medium" : "short" };
  return all.map((seconds) => new Date(seconds * 1000).toLocaleString("en-GB", parts));
}

const elapsed = (seconds) => duration(seconds * 1000).replace(/ 0 \w+$/, "");
const TIME_TICKS = [1, 2, 5, 10, 15, 30, ...[1, 2, 5, 10, 15, 30].map((n) => n * 60), ...[1, 2, 6, 12, 24, 48, 168, 720, 8760].map((n) => n * 3600)];

// The kinds of x axes. write describes the place under the pointer.
const AXES = {
  step: { name: "step", write: (x) => `step ${x}`, space: 60, values: (_, all) => all.map((v) => (Number.isInteger(v) ? short(v) : "")) },
  time: { name: "time since the start", write: (x) => `after ${elapsed(x)}`, space: 80, incrs: TIME_TICKS, values: (_, all) => all.map(elapsed) },
  date: { write: (x) => date(x * 1000), space: 70, values: timeLabels },
};

// Returns the curve over seconds since the start. They rise, also if a clock was set back.
function overTime({ times, values }, start) {
  let last = -1;
  return { steps: times.map((ms) => (last = Math.max(last + 1e-6, (ms - start) / 1000, 0))), values };
}

function options(width, height, curves, logarithmic, unit, { space, incrs, values }, onCursor) {
  const axis = {
    stroke: () => colour("--quiet"),
    font: "11px system-ui",
    grid: { stroke: () => colour("--line"), width: 1 },
    ticks: { show: false },
    gap: 4,
  };
  return {
    width,
    height,
    legend: { show: false },
    padding: [8, 30, 0, 0], // room for half of the last label
    cursor: { y: false, drag: { setScale: false }, points: { size: 6 } },
    scales: {
      x: { time: !!unit },
      y: unit ? { range: (_, min, max) => [0, Math.max(unit.top, max * 1.05)] } : { distr: logarithmic ? 3 : 1 },
    },
    axes: [
      {
        ...axis,
        size: 22,
        grid: { show: false },
        space,
        values,
        ...(incrs && { incrs }),
      },
      {
        ...axis,
        ...(unit?.ticks && { incrs: unit.ticks }),
        size: logarithmic || unit ? 56 : 46,
        space: unit ? 24 : 34,
        values: (_, all) => all.map((v) => (v == null ? "" : (unit?.write ?? short)(v))),
      },
    ],
    series: [
      {},
      ...curves.map((_, i) => ({
        stroke: () => colour(`--run${i}`),
        width: 1.75,
        spanGaps: !unit,
        points: { show: (plot) => plot.data[0].length < 40, size: 4, fill: () => colour(`--run${i}`) },
      })),
    ],
    hooks: { setCursor: [(plot) => onCursor(plot.cursor.idx)] },
  };
}

// Returns an exponential moving average, without a bias towards zero at its start.
function smooth(values, weight) {
  let sum = 0,
    total = 0;
  return values.map((value) => {
    if (!Number.isFinite(value)) return value;
    sum = sum * weight + value;
    total = total * weight + 1;
    return sum / total;
  });
}

export const Swatch = ({ index }) => html`<i class="swatch" style=${{ background: `var(--run${index})` }}></i>`;

// curves has one entry for each run: { steps, values }, or undefined if the run lacks this metric.
// With a unit, { write, top, ticks }, the steps are seconds since 1970, and the value null is a gap.
export function Chart({ title, curves, weight = 0, logarithmic, unit, axis = unit ? AXES.date : AXES.step }) {
  const box = useRef(),
    plot = useRef();
  const [at, setAt] = useState();
  const several = curves.length > 1;
  const height = several && !unit ? 260 : 150;
  const [lines, data] = useMemo(() => {
    const smoothed = curves.map(({ steps = [], values = [] } = {}) => [steps, smooth(values, weight)]);
    const drawn = (value) => (Number.isFinite(value) && (!logarithmic || value > 0) ? value : null);
    return [smoothed, uPlot.join(smoothed.map(([steps, values]) => [steps, values.map(drawn)]))];
  }, [...curves, weight]);
  useEffect(() => {
    plot.current = new uPlot(options(box.current.clientWidth, height, curves, logarithmic, unit, axis, setAt), data, box.current);
    const sizes = new ResizeObserver(([entry]) => plot.current.setSize({ width: entry.contentRect.width, height }));
    const redraw = () => plot.current.redraw();
    sizes.observe(box.current);
    scheme.addEventListener("change", redraw);
    return () => {
      sizes.disconnect();
      scheme.removeEventListener("change", redraw);
      plot.current.destroy();
    };
  }, []);
  useEffect(() => plot.current.setData(data), [data]);
  const step = data[0][at] ?? Infinity;
  const shown = lines.map(([steps, values]) => values[steps.findLastIndex((each) => each <= step)]);
  return html`
    <figure class="chart" data-metric=${title}>
      <figcaption>
        <span>${title}</span>
        ${shown.map((value, i) => html`<b>${several && html`<${Swatch} index=${i} />`}${value == null ? "–" : (unit?.write ?? number)(value)}</b>`)}
        <small>${at == null ? "" : axis.write(step)}</small>
      </figcaption>
      <div ref=${box}></div>
      ${axis.name && html`<small class="axis">${axis.name}</small>`}
    </figure>`;
}

// Draws a chart for each metric. runs has the curves of each job, and starts its start in ms since 1970.
export function Charts({ runs, starts }) {
  const [x, setX] = useState("step");
  const drawn = useMemo(
    () => (x === "step" ? runs : runs.map((curves, i) => curves.map((curve) => ({ name: curve.name, ...overTime(curve, starts[i]) })))),
    [x, ...runs, ...starts],
  );
  const [weight, setWeight] = useState(0);
  const [logarithmic, setLogarithmic] = useState(false);
  const names = [...new Set(runs.flat().map((curve) => curve.name))];
  return html`
    <div class="controls">
      <label>X axis <select onChange=${(event) => setX(event.target.value)}><option>step</option><option>time</option></select></label>
      <label>Smoothing <input type="range" max="0.99" step="0.01" value=${weight} onInput=${(event) => setWeight(Number(event.target.value))} /> ${weight.toFixed(2)}</label>
      <label><input type="checkbox" onChange=${(event) => setLogarithmic(event.target.checked)} /> Logarithmic</label>
    </div>
    <div class="charts">
      ${names.map((name) => html`
        <${Chart} key=${name + logarithmic + x} title=${words(name)} axis=${AXES[x]} weight=${weight} logarithmic=${logarithmic}
          curves=${drawn.map((curves) => curves.find((curve) => curve.name === name))} />`)}
    </div>`;
}

export function Sparkline({ values, label }) {
  const low = Math.min(...values),
    high = Math.max(...values);
  const x = (i) => (i * 100) / Math.max(1, values.length - 1);
  const y = (value) => 29 - ((value - low) * 28) / (high - low || 1);
  return html`
    <svg class="spark" viewBox="0 0 100 30" preserveAspectRatio="none" role="img" aria-label=${label}>
      <polyline points=${values.map((value, i) => `${x(i).toFixed(1)},${y(value).toFixed(1)}`).join(" ")} />
    </svg>`;
}
