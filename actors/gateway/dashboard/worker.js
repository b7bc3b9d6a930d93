// A worker: what it offers, how it protects jobs, its jobs and events.
import { mayManage, useCaller } from "./caller.js";
import { EventTable } from "./events.js";
import { bytes, resources } from "./format.js";
import { JobLinks } from "./job.js";
import { useResource } from "./live.js";
import { Ago, Cut, Empty, Facts, Fault, html, Section, State, Table } from "./ui.js";
import { Usage } from "./usage.js";
import { Drain, stateOf, whyOf } from "./workers.js";

const JOBS_MAX = 16; // that the API names
const FEATURE_IMAGES = 32768;

const gpuColumns = [
  { title: "GPU", class: "slim", show: (gpu) => gpu.index },
  { title: "Model", class: "name", show: (gpu) => gpu.name || "unknown" },
  { title: "Memory", class: "slim right", show: (gpu) => (gpu.memory ? bytes(gpu.memory) : "–") },
  { title: "Fault", class: "grows", show: (gpu) => html`<${Cut}>${gpu.fault || gpu.lacks}<//>` },
];

const describeProtection = ({ sandbox = "unknown", isolated, gaps, users, one_user, paused } = {}) => [
  ["Sandbox", sandbox],
  ["Isolated", isolated ? "yes" : "no"],
  ["Accepts jobs of", `${users?.join(", ") || "all users"}${one_user ? ", one at a time" : ""}`],
  paused && ["Paused", "by its owner"],
  gaps && ["Gaps", gaps],
];

const describeImages = ({ features, protection }) =>
  features & FEATURE_IMAGES ? "yes" : ["no", protection?.no_images].filter(Boolean).join(": ");

const describeTerms = ({ known, shares, shares_hidden, no_exec, no_forward, unknown_users } = {}) => [
  unknown_users?.length > 0 && ["Accepted names that no token has", unknown_users.join("; ")],
  known && ["Shares", shares_hidden ? "shown only to users who may run jobs there" : shares.join(", ") || "none"],
  known && ["job exec", no_exec ? "refused" : "permitted"],
  known && ["job forward", no_forward ? "refused" : "permitted"],
];

export function Worker({ name }) {
  const id = encodeURIComponent(name);
  const { data, error } = useResource(`/api/v1/workers/${id}`, { every: 2000 });
  const { data: history } = useResource(`/api/v1/events?topic=worker,anomaly&name=${id}&tail=100`, {
    matches: (event) => event.name === name,
    every: 30000,
  });
  const { data: terms } = useResource(`/api/v1/workers/${id}/terms`, { matches: (event) => event.name === name, every: 30000 });
  const caller = useCaller();
  if (!data) return error ? html`<${Fault} error=${error} />` : html`<${Empty}>Loading…<//>`;
  const { worker, jobs, keeps } = data;
  return html`
    <div class="title">
      <h1><a href="#/workers">Workers</a> <span>/</span> ${name}</h1>
      <${State} is=${stateOf(data)} />
      ${mayManage(caller, worker) && html`<${Drain} status=${data} />`}
    </div>
    <${Fault} error=${error} />
    ${whyOf(data) && html`<p class="why">${whyOf(data)}</p>`}
    <${Facts} items=${[
      ["Site", worker.site],
      ["Joined", html`<${Ago} at=${worker.joined_ms} />`],
      ["Offers", resources(worker.resources)],
      ["Free", resources(data.free)],
      ["Runs images", describeImages(worker)],
      ["Load", data.load.toFixed(1)],
      ["Labels", Object.entries(worker.labels).map((pair) => pair.join("=")).join(", ") || "–"],
    ]} />
    <${Section} title="Work">
      <${Facts} items=${[
        ["Ranks", data.tasks],
        ["Aggregators", data.shards],
        [jobs.length < JOBS_MAX ? "Jobs" : `First ${JOBS_MAX} jobs`, jobs.length ? html`<${JobLinks} ids=${jobs} />` : "–"],
        keeps.length > 0 && ["Outputs that only this worker has", keeps.join("; ")],
      ]} />
    <//>
    ${worker.gpus.length > 0 && html`<${Section} title="GPUs"><${Table} label="GPUs" columns=${gpuColumns} rows=${worker.gpus} id=${(gpu) => gpu.index} /><//>`}
    <${Usage} path=${`/api/v1/workers/${id}`} />
    <${Section} title="Protection"><${Facts} items=${[...describeProtection(worker.protection), ...describeTerms(terms)]} /><//>
    <${Section} title="Events"><${EventTable} events=${history?.events.toReversed()} /><//>`;
}
