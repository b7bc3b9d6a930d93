// The workers, and taking them out of service.
import { useState } from "preact/hooks";
import { post } from "./api.js";
import { mayManage, useCaller } from "./caller.js";
import { Demand } from "./demand.js";
import { bytes, date, milliseconds, number, plural, resources } from "./format.js";
import { useResource } from "./live.js";
import { Paths } from "./paths.js";
import { AskButton, Cut, Fault, html, Section, State, Table } from "./ui.js";

const path = (worker, verb) => `/api/v1/workers/${encodeURIComponent(worker.name)}/${verb}`;

function DrainForm({ status: { tasks, shards, keeps }, error }) {
  const [waits, setWaits] = useState(false);
  const work = `${plural(tasks, "rank")} and ${plural(shards, "aggregator")}`;
  return html`
    <p>${!(tasks + shards) ? "It has no work now." : waits ? `${work} stay until their jobs end.` : `${work} move to other workers.`}
      ${" "}It gets no new ranks until it is returned to service.</p>
    ${keeps.length > 0 && html`<p>Only this worker has these outputs. Fetch them before you turn it off: ${keeps.join("; ")}.</p>`}
    ${
      (waits || tasks + shards > 0) &&
      html`<label class="check">
        <input type="checkbox" name="wait" onChange=${(event) => setWaits(event.target.checked)} /> Let its jobs finish there
      </label>`
    }
    ${waits && html`<label>Move what is left after <input name="deadline" placeholder="for example: 1h; empty: never" /></label>`}
    <label>Reason <input name="reason" maxlength="200" placeholder="for example: new disk" /></label>
    ${error?.status === 409 && html`<label class="check"><input type="checkbox" name="force" /> Drain it even if a job loses its training</label>`}`;
}

const drainRequest = (form) => ({
  reason: form.get("reason"),
  force: form.has("force"),
  ...(form.has("wait") && { wait: true }),
  ...(form.get("deadline")?.trim() && { deadline: form.get("deadline").trim() }),
});

export function Drain({ status }) {
  const { worker } = status;
  if (worker.drain)
    return html`
      <${AskButton} label="Undrain" title=${`Return ${worker.name} to service?`} action="Return it" calm
        act=${() => post(path(worker, "undrain"))}>
        <p>It gets ranks and aggregators again.</p>
      <//>`;
  return html`
    <${AskButton} label="Drain" title=${`Take ${worker.name} out of service?`} action="Drain the worker"
      act=${(form) => post(path(worker, "drain"), drainRequest(form))}>
      ${(error) => html`<${DrainForm} status=${status} error=${error} />`}
    <//>`;
}

export const stateOf = ({ worker, alive, suspended }) =>
  suspended ? "suspended" : worker.state !== "active" ? worker.state : !alive ? "unreachable" : worker.mark?.reason ? "marked" : "active";

function describeWait({ drain_wait: wait, reason, state }) {
  if (!wait?.active || state !== "draining") return "";
  if (wait.blocked) return `the deadline has passed, but ${wait.blocked}`;
  return `${reason}; jobs may finish${wait.deadline_ms ? ` until ${date(wait.deadline_ms)}` : ""}`;
}

export const whyOf = ({ worker, suspended }) =>
  suspended || describeWait(worker) || worker.reason || worker.mark?.reason || worker.gpus.find((gpu) => gpu.fault)?.fault || worker.rotation_waits;

function Protection({ sandbox = "unknown", isolated, gaps, no_images, users, one_user, paused }) {
  const notes = [isolated && "isolated", gaps && "gaps", paused && "paused"];
  const details = [gaps, no_images && `No images: ${no_images}`, users?.length && `Only for ${users.join(", ")}`, one_user && "One user at a time"];
  return html`<span title=${details.filter(Boolean).join("\n")}>${sandbox} <small>${notes.filter(Boolean).join(", ")}</small></span>`;
}

const columns = (caller) => [
  { title: "Worker", class: "name", show: ({ worker }) => html`<a href=${`#/workers/${encodeURIComponent(worker.name)}`}>${worker.name}</a>` },
  { title: "State", class: "slim", show: (status) => html`<${State} is=${stateOf(status)} />` },
  { title: "Site", class: "slim wide", show: ({ worker }) => worker.site },
  { title: "Ranks", class: "slim right", show: ({ tasks }) => tasks },
  { title: "Aggregators", class: "slim right wide", show: ({ shards }) => shards },
  {
    title: "Load",
    class: "slim right wide",
    show: ({ load, worker }) => html`${load.toFixed(1)} <small>of ${number(worker.resources.cpu)}</small>`,
  },
  { title: "Memory", class: "slim right wide", show: ({ worker }) => bytes(worker.resources.memory) },
  {
    title: "GPUs",
    class: "slim right wide",
    show: ({ worker }) =>
      worker.gpus.length ? html`${worker.gpus.length} <small>${worker.gpus[0].name}</small>` : "–",
  },
  { title: "Free", class: "slim right wide", show: ({ free }) => (free?.cpu > 0 ? resources(free) : "–") },
  {
    title: "Round trip",
    class: "slim right wide",
    show: (status) => (status.alive ? milliseconds(status.round_trip_ms) : "–"),
  },
  { title: "Protection", class: "slim wide", show: ({ worker }) => html`<${Protection} ...${worker.protection} />` },
  {
    title: "Why",
    class: "grows wide",
    show: (status) => html`<${Cut}>${whyOf(status) || status.worker.protection?.gaps}<//>`,
  },
  { title: "", class: "slim right", show: (status) => mayManage(caller, status.worker) && html`<${Drain} status=${status} />` },
];

export function Workers() {
  const { data, error } = useResource("/api/v1/workers", { every: 2000 });
  const caller = useCaller();
  return html`
    <div class="title"><h1>Workers</h1></div>
    <${Fault} error=${error} />
    <${Demand} />
    <${Table} tall label="Workers" columns=${columns(caller)} rows=${data?.workers} id=${({ worker }) => worker.key}
      empty=${html`No worker has joined. To let one join, create a token: <code>nexus worker token</code>`} />
    ${data?.workers.length > 1 && html`<${Section} title="Paths between workers"><${Paths} /><//>`}`;
}
