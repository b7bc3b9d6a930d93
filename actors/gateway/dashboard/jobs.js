// The list of jobs, a page at a time.
import { useState } from "preact/hooks";
import { COMPARED_MAX } from "./compare.js";
import { Demand } from "./demand.js";
import { ended, whyOf } from "./job.js";
import { describeMembers, PAGE, readRows } from "./job_rows.js";
import { useResource } from "./live.js";
import { range } from "./membership.js";
import { Ago, Cut, Duration, Fault, html, State, Table, Tabs } from "./ui.js";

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
    show: (job) => html`<${Cut}>${job.detail ? describeMembers(job.detail) : [job.purged_ms > 0 && "purged", whyOf(job)].filter(Boolean).join("; ")}<//>`,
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

const indexColumn = { title: "Index", class: "slim right", show: (job) => job.array_index };
const onJob = { matches: (event) => event.topic === "job" };

function compareColumn(chosen, setChosen) {
  const box = ({ id }) => html`
    <label><input type="checkbox" aria-label=${`Compare ${id}`} checked=${chosen.includes(id)}
      disabled=${chosen.length === COMPARED_MAX && !chosen.includes(id)}
      onChange=${({ target: { checked } }) => setChosen((old) => (checked ? [...old, id] : old.filter((other) => other !== id)))} /></label>`;
  const title = chosen.length > 1 ? html`<a href=${`#/jobs/${chosen.join()}`}>Compare ${chosen.length}</a>` : "Compare";
  return { title, class: "slim right", show: (job) => !job.detail && box(job) };
}

export function Jobs({ group }) {
  const [search, setSearch] = useState("");
  const [owner, setOwner] = useState("");
  return html`
    <div class="title">
      <h1>Jobs</h1>
      <input type="search" class="search" placeholder="Find a job  /" aria-label="Find a job" onInput=${(event) => setSearch(event.target.value.trim())} />
      <input type="search" class="owner" placeholder="Owner" aria-label="Owner" onInput=${(event) => setOwner(event.target.value.trim())} />
    </div>
    <${JobList} filter=${{ ...(search && { search }), ...(owner && { owner }) }} group=${group} />`;
}

export const JobsOfUser = ({ owner, group }) => html`
  <div class="title"><h1><a href="#/users">Users</a> <span>/</span> ${owner}</h1></div>
  <${JobList} filter=${{ owner }} group=${group} />`;

// filter has parameters of listJobs.
export function JobList({ filter, group = "all" }) {
  const phases = GROUPS.find(([name]) => name === group)?.[2] ?? [];
  const query = String(new URLSearchParams({ ...filter, limit: PAGE, reverse: true, phase: phases.join() }));
  const [paging, setPaging] = useState({});
  const cursors = paging[query] ?? []; // of this page and those before it
  const setCursors = (list) => setPaging({ [query]: list });
  const [chosen, setChosen] = useState([]);
  const filtered = Object.keys(filter).length > 0;
  const { data, error } = useResource(`/api/v1/jobs?${query}&cursor=${cursors.at(-1) ?? ""}`, filter.array ? onJob : { ...onJob, read: readRows });
  const { data: status } = useResource(!filtered && "/api/v1/cluster/status", onJob);
  const amount = (list) => status && (list.length ? list.reduce((sum, phase) => sum + status.jobs[phase], 0) : status.jobs.total);
  const shown = [...(filter.array ? columns.toSpliced(1, 0, indexColumn) : columns), compareColumn(chosen, setChosen)];
  return html`
    <${Tabs} items=${GROUPS.map(([name, title, list]) => [name, title, amount(list)])} chosen=${group}
      address=${(name) => `${location.hash.split("?")[0]}?${name}`} label="Phase" />
    <${Fault} error=${error} />
    ${group === "queued" && !filtered && html`<${Demand} />`}
    <${Table} tall label="Jobs" columns=${shown} rows=${data?.jobs} id=${(job) => job.id}
      link=${(job) => jobLink(job) + (job.detail ? `?${group}` : "")}
      empty=${filtered || group !== "all" ? "No job matches" : html`No job yet. Submit one: <code>nexus job submit train.py --ranks 4</code>`} />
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
