// The cores, the memory and the GPUs that a job or a worker uses over time, and the steps of ranks.
import { useState } from "preact/hooks";
import { Chart, Swatch } from "./chart.js";
import { bytes } from "./format.js";
import { useResource } from "./live.js";
import { html, Section } from "./ui.js";

const COLOURS = 8; // so many curves fit into a chart
const GAP_MS = 30000;

const memory = { field: "memory", write: bytes, top: 2 ** 20, ticks: Array.from({ length: 50 }, (_, i) => 2 ** i) };
const OF_HOSTS = { Cores: { field: "cores", write: (value) => String(+value.toFixed(2)), top: 1 }, Memory: memory };
const OF_GPUS = {
  "GPU busy": { field: "busy_percent", write: (value) => `${Math.round(value)}%`, top: 100 },
  "GPU memory": memory,
  "GPU temperature": { field: "celsius", write: (value) => `${Math.round(value)} °C`, top: 100 },
};
const OF_STEPS = {
  "Steps a second": { field: "steps_per_s", write: (value) => String(+value.toPrecision(3)), top: 0.001 },
  "Time for exchanges": { field: "exchange_percent", write: (value) => `${Math.round(value)}%`, top: 10 },
};

function curveOf({ points }, field) {
  const pairs = points.flatMap(({ first_ms, last_ms, mean }, i) => [
    ...(i && first_ms - points[i - 1].last_ms > GAP_MS ? [[first_ms - 1, -1]] : []),
    [(first_ms + last_ms) / 2, mean[field]],
  ]);
  return { steps: pairs.map(([ms]) => ms / 1000), values: pairs.map(([, value]) => (value < 0 ? null : value)) };
}

const listSeries = (report) => [...(report?.sums ?? []), ...(report?.series ?? [])];

function nameOf({ job_id, rank, worker, gpu_index, of_ranks }) {
  if (of_ranks) return "ranks of jobs";
  if (!job_id) return gpu_index < 0 ? "whole machine" : `GPU ${gpu_index}`;
  return `rank ${rank}, ${gpu_index < 0 ? "" : `GPU ${gpu_index} of `}${worker}`;
}

export function useHistory(path, rank) {
  const query = `history=true${rank ? `&from_rank=${rank}` : ""}`;
  return useResource(path && `${path}/usage?${query}`, { matches: () => false }).data;
}

// Draws the series of one kind, a page at a time. An answer has the points of only some ranks.
function Group({ path, all, ofGpus, kinds = ofGpus ? OF_GPUS : OF_HOSTS }) {
  const [first, setFirst] = useState(0);
  const choose = (series) => series.filter(({ gpu }) => gpu >= 0 === ofGpus);
  const own = choose(all);
  const shown = choose(listSeries(useHistory(path, own[first]?.rank))).slice(first, first + COLOURS);
  const units = Object.entries(kinds).filter(([, { field }]) => shown.some(({ mean }) => mean[field] >= 0));
  return own.length > 0 && html`
    <div class="controls">
      ${shown.map((series, i) => html`<span><${Swatch} index=${i} />${nameOf(series)}</span>`)}
      ${own.length > COLOURS && html`
        <select aria-label="Curves" onChange=${(event) => setFirst(Number(event.target.value))}>
          ${own.map((series, i) => i % COLOURS === 0 && html`<option value=${i}>from ${nameOf(series)}</option>`)}
        </select>`}
    </div>
    <div class="charts">
      ${units.map(([title, unit]) => html`
        <${Chart} key=${title + shown.length} title=${title} unit=${unit} curves=${shown.map((series) => curveOf(series, unit.field))} />`)}
    </div>`;
}

export const hasSteps = (report) => report?.series.some(({ mean }) => mean.steps_per_s >= 0);

// path is that of a job in the API.
export function Steps({ path }) {
  const data = useHistory(path);
  return hasSteps(data) && html`
    <${Section} title="Ranks over time">
      <div class="usage">
        <${Group} key=${path} path=${path} all=${data.series} ofGpus=${false} kinds=${OF_STEPS} />
      </div>
    <//>`;
}

// path is that of a job or a worker in the API.
export function Usage({ path }) {
  const data = useHistory(path);
  return data?.series.some(({ samples }) => samples > 1) && html`
    <${Section} title="Use over time">
      <div class="usage">
        ${data.idle_gpus && html`<p class="why idle">${data.idle_gpus}</p>`}
        ${[false, true].map((ofGpus) => html`<${Group} key=${path + ofGpus} path=${path} all=${listSeries(data)} ofGpus=${ofGpus} />`)}
      </div>
    <//>`;
}
