// Reads the values that a job reports, as curves.
import { useEffect, useState } from "preact/hooks";
import { get, visible } from "./api.js";

const SHOWN_MAX = 2000; // points of a curve
const NEW_MAX = 25; // points that one later answer brings for each metric
const EVERY_MS = 500;
const SHARE = 4; // a pause lasts at least so many times as long as the answer took

// Adds points to the curves. Returns the names of those that lack points in between.
function add(curves, points) {
  const gaps = new Set(),
    seen = new Set();
  for (const { name, step, value, time_ms: time } of points) {
    let curve = curves.get(name);
    if (!curve) curves.set(name, (curve = { steps: [], values: [], times: [] }));
    const last = curve.steps.at(-1) ?? -1;
    if (!seen.has(name) && curve.steps.length && step > last) gaps.add(name);
    seen.add(name);
    if (step <= last) continue;
    curve.steps.push(step);
    curve.values.push(value);
    curve.times.push(time);
  }
  return gaps;
}

// Steps in a second, from the curve with the most points.
function speed(curves) {
  const dense = [...curves.values()].reduce((a, b) => (b.steps.length > a.steps.length ? b : a), { steps: [] });
  const { steps, times } = dense;
  const result = { steps: [], values: [], times: [] };
  for (let i = 1, from = 0; i < steps.length; i++) {
    if (times[i] - times[from] < 250) continue;
    result.steps.push(steps[i]);
    result.times.push(times[i]);
    result.values.push(((steps[i] - steps[from]) * 1000) / (times[i] - times[from]));
    from = i;
  }
  return result;
}

const order = (name) =>
  /loss/.test(name) ? 0 : /accuracy/.test(name) ? 1 : /second|throughput|speed/.test(name) ? 2 : 3;

function list(curves) {
  const all = [...curves].filter(
    ([, curve]) => curve.steps.length && !curve.steps.every((step, i) => step === curve.values[i]),
  );
  const named = all.map(([name, { steps, values, times }]) => ({ name, steps: [...steps], values: [...values], times: [...times] }));
  named.sort((a, b) => order(a.name) - order(b.name) || a.name.localeCompare(b.name));
  const rate = speed(curves);
  if (rate.steps.length > 1 && !named.some(({ name }) => order(name) === 2))
    named.push({ name: "steps_per_second", isDerived: true, ...rate });
  return named;
}

// Returns [{ name, steps, values, times }], and keeps them up to date as long as the job runs.
export function useCurves(job, runs) {
  const [shown, setShown] = useState([]);
  useEffect(() => {
    const curves = new Map();
    let stopped = false,
      timer;
    async function load(query) {
      await visible();
      const { points } = await get(`/api/v1/jobs/${encodeURIComponent(job)}/metrics?${query}`);
      const before = [...curves.values()].reduce((sum, curve) => sum + curve.steps.length, 0);
      for (const name of add(curves, points)) {
        curves.delete(name);
        add(
          curves,
          (await get(`/api/v1/jobs/${encodeURIComponent(job)}/metrics?name=${encodeURIComponent(name)}&limit=${SHOWN_MAX}`)).points,
        );
      }
      const after = [...curves.values()].reduce((sum, curve) => sum + curve.steps.length, 0);
      if (!stopped && after !== before) setShown(list(curves));
    }
    async function follow(query) {
      const start = performance.now();
      await load(query).catch(() => {});
      const pause = Math.max(EVERY_MS, SHARE * (performance.now() - start));
      if (!stopped && runs) timer = setTimeout(follow, pause, curves.size ? `limit=${NEW_MAX}` : `limit=${SHOWN_MAX}`);
    }
    follow(`limit=${SHOWN_MAX}`);
    return () => {
      stopped = true;
      clearTimeout(timer);
    };
  }, [job, runs]);
  return shown;
}
