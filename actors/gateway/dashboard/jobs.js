// The list of jobs, a page at a time.
import { useEffect, useRef, useState } from "preact/hooks";
import { Demand } from "./demand.js";
import { ended, whyOf } from "./job.js";
import { useResource } from "./live.js";
import { range } from "./membership.js";
import { Ago, Cut, Duration, Fault, html, State, Table, Tabs } from "./ui.js";

const PAGE = 100;
const GROUPS = [
  ["all", "All", []],
  ["running", "Running", ["running", "restarting", "recovering", "stopping"]],
  ["queued", "Queued", ["queued"]],
  ["failed", "Failed", ["failed", "timed_out"]],
  ["done", "Done", ["succeeded", "cancelled"]],
];

const columns = [
  { title: "Job", class: "name", show: (job) => job.id },
  { title: "Phase", class: "slim", show: (job) => html`<${State} is=${job.phase} />` },
  {
    title: "Why",
    class: "grows wide",
    show: (job) => html`<${Cut}>${whyOf(job)}<//>`,
  },
  { title: "Owner", class: "slim wide", show: (job) => job.owner || "–" },
  { title: "Ranks", class: "slim right wide", show: (job) => range(job.spec.gang) },
  {
    title: "Took",
    class: "slim right",
    show: (job) => html`<${Duration} from=${job.started_ms} to=${ended(job.phase) && job.ended_ms} />`,
  },
  { title: "Submitted", class: "slim right wide", show: (job) => html`<${Ago} at=${job.submitted_ms} />` },
];
export const jobLink = (job) => `#/jobs/${encodeURIComponent(job.id)}`;

export function Jobs({ group = "all" }) {
  const [cursors, setCursors] = useState([]); // of this page and those before it
  const [text, setText] = useState("");
  const box = useRef();
  useEffect(() => setCursors([]), [group]);
  const phases = GROUPS.find(([name]) => name === group)?.[2] ?? [];
  const query = new URLSearchParams({ limit: PAGE, reverse: true, phase: phases.join(), cursor: cursors.at(-1) ?? "" });
  if (text) query.set("search", text);
  const { data, error } = useResource(`/api/v1/jobs?${query}`, { matches: (event) => event.topic === "job" });
  const { data: status } = useResource("/api/v1/cluster/status", { matches: (event) => event.topic === "job" });
  const amount = (list) =>
    status ? (list.length ? list.reduce((sum, phase) => sum + status.jobs[phase], 0) : status.jobs.total) : 0;
  return html`
    <div class="title">
      <h1>Jobs</h1>
      <input type="search" class="search" placeholder="Find a job  /" aria-label="Find a job" ref=${box}
        value=${text} onInput=${(event) => {
          setText(event.target.value);
          setCursors([]);
        }} />
    </div>
    <${Tabs} items=${GROUPS.map(([name, title, list]) => [name, title, amount(list)])} chosen=${group}
      address=${(name) => `#/jobs?${name}`} label="Phase" />
    <${Fault} error=${error} />
    ${group === "queued" && html`<${Demand} />`}
    <${Table} tall label="Jobs" columns=${columns} rows=${data?.jobs} id=${(job) => job.id} link=${jobLink}
      empty=${text || group !== "all" ? "No job matches" : html`No job yet. Submit one: <code>nexus job submit train.py --ranks 4</code>`} />
    ${
      (cursors.length > 0 || data?.next) &&
      html`
      <div class="pages">
        <button disabled=${!cursors.length} onClick=${() => setCursors(cursors.slice(0, -1))}>Newer</button>
        <span>Page ${cursors.length + 1}</span>
        <button disabled=${!data?.next} onClick=${() => setCursors([...cursors, data.next])}>Older</button>
      </div>`
    }`;
}
