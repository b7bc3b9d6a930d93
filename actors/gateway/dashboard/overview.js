// A summary of the cluster: what needs attention, what runs, what has happened.
import { useEffect, useState } from "preact/hooks";
import { get, now, onEvents } from "./api.js";
import { Sparkline } from "./chart.js";
import { count, number, plural, words } from "./format.js";
import { whyOf } from "./job.js";
import { jobLink } from "./jobs.js";
import { EventTable } from "./events.js";
import { useResource } from "./live.js";
import { ranksOf } from "./membership.js";
import { Duration, Empty, Fault, html, Section, State } from "./ui.js";

const CARDS_MAX = 6;
const SHOWN_MAX = 6; // of what needs attention
const RECENT_MS = 3600000; // an older failure or anomaly is no news
const onAnomaly = { matches: (event) => event.topic === "anomaly", every: 60000 };
const onJob = { matches: (event) => event.topic === "job" };

const Tile = ({ title, value, note, link, tone = "" }) => html`
  <a class=${`tile ${tone}`} href=${link}><span>${title}</span><b>${value}</b><small>${note}</small></a>`;

function Tiles({ status, workers }) {
  const { jobs, masters } = status;
  const reachable = masters.filter((master) => master.reachable || master.name === status.answered_by).length;
  const cores = workers.reduce((sum, { worker, alive }) => sum + (alive ? worker.resources.cpu : 0), 0);
  const gpus = workers.reduce((sum, { worker }) => sum + worker.gpus.length, 0);
  const failed = jobs.failed + jobs.timed_out;
  const restarting = jobs.restarting + jobs.recovering;
  return html`
    <div class="tiles">
      <${Tile} title="Running jobs" value=${count(jobs.running)} link="#/jobs?running"
        note=${restarting ? `${count(restarting)} more restart` : `of ${plural(jobs.total, "job")}`} />
      <${Tile} title="Queued jobs" value=${count(jobs.queued)} link="#/jobs?queued"
        tone=${jobs.queued ? "warn" : ""} note=${jobs.queued ? "the list says why" : "nothing waits"} />
      <${Tile} title="Ended jobs" value=${count(jobs.succeeded + jobs.cancelled + failed)} link="#/jobs?failed"
        note=${`${count(failed)} failed`} />
      <${Tile} title="Workers" value=${`${status.workers.alive} / ${status.workers.total}`} link="#/workers"
        tone=${status.workers.alive < status.workers.total ? "bad" : ""}
          note=${`${plural(+cores.toFixed(1), "core")}${gpus ? `, ${plural(gpus, "GPU")}` : ""}`} />
      <${Tile} title="Masters" value=${`${reachable} / ${masters.length}`} link="#/masters"
        tone=${!status.leader || reachable < masters.length ? "bad" : ""} note=${status.leader ? `${status.leader} leads` : "no leader"} />
    </div>`;
}

// What does not work as it should, or waits, as [state, name, why, link].
function troubles(status, workers, anomalies, jobs) {
  const list = [];
  if (!status.leader) list.push(["lost", "cluster", status.message, "#/masters"]);
  for (const master of status.masters)
    if (master.role === "refused" || (!master.reachable && master.name !== status.answered_by))
      list.push([
        master.role === "refused" ? "refused" : "unreachable",
        master.name,
        "This master has sent nothing for some seconds.",
        "#/masters",
      ]);
  for (const { worker, alive, suspended } of workers)
    if (!alive || worker.state !== "active" || suspended)
      list.push([
        suspended ? "suspended" : worker.state === "active" ? "unreachable" : worker.state,
        worker.name,
        suspended || worker.reason || "It sends no heartbeats.",
        "#/workers",
      ]);
    else if (worker.mark?.reason) list.push(["marked", worker.name, worker.mark.reason, "#/workers"]);
  for (const { rule, subject, message } of anomalies) list.push([rule, subject, message, "#/events?anomaly"]);
  for (const job of jobs)
    if (job.phase !== "running") list.push([job.phase, job.id, job.message, jobLink(job)]);
    else if (job.reason === "NoProgress") list.push(["waiting", job.id, job.message, jobLink(job)]);
  return list;
}

const Attention = ({ list, queued }) => html`
  <${Section} title="Needs attention" more=${queued > SHOWN_MAX && html`<a href="#/jobs?queued">All ${count(queued)} queued jobs</a>`}>
    <ul class="troubles">
      ${list.slice(0, SHOWN_MAX).map(
        ([state, name, why, link]) => html`
        <li><a href=${link}><${State} is=${state} /><b>${name}</b><span>${why}</span></a></li>`,
      )}
    </ul>
  <//>`;

// Reads one curve of a job: its loss, or else the first metric that it has.
function useCurve(job) {
  const [curve, setCurve] = useState(); // null: the job reports no metric
  useEffect(() => {
    let timer,
      stopped = false;
    async function load() {
      const { points } = await get(`/api/v1/jobs/${encodeURIComponent(job)}/metrics?limit=120`).catch(() => ({
        points: [],
      }));
      const names = [...new Set(points.map((point) => point.name))];
      const name = names.find((each) => /loss/.test(each)) ?? names[0];
      if (stopped) return;
      setCurve(
        name === undefined
          ? null
          : { name, values: points.filter((point) => point.name === name).map((point) => point.value) },
      );
      timer = setTimeout(load, 2000);
    }
    load();
    return () => {
      stopped = true;
      clearTimeout(timer);
    };
  }, [job]);
  return curve;
}

function Card({ job }) {
  const curve = useCurve(job.id);
  return html`
    <a class="card" href=${jobLink(job)}>
      <header><b>${job.id}</b><${State} is=${job.phase} /></header>
      ${curve ? html`<${Sparkline} values=${curve.values} label=${words(curve.name)} />` : html`<div class="spark">${whyOf(job) || (curve === null && "It has reported no metrics.")}</div>`}
      <footer><span>${ranksOf(job.spec.gang)}, <${Duration} from=${job.started_ms} /></span>
        ${curve && html`<span>${words(curve.name)} <b>${number(curve.values.at(-1))}</b></span>`}</footer>
    </a>`;
}

function useRecent() {
  const [events, setEvents] = useState();
  useEffect(() => {
    get("/api/v1/events?tail=12").then(
      (list) => setEvents((old) => merge(list.events, old ?? [])),
      () => {},
    );
    return onEvents((more) => setEvents((old) => merge(old ?? [], more)));
  }, []);
  return events && [...events].reverse();
}
const merge = (old, more) => [...old, ...more.filter((event) => event.index > (old.at(-1)?.index ?? 0))].slice(-12);

export function Overview() {
  const { data: status, error } = useResource("/api/v1/cluster/status", { every: 2000 });
  const { data: list } = useResource("/api/v1/workers", { matches: (event) => event.topic === "worker" });
  const { data: active } = useResource(
    `/api/v1/jobs?limit=${CARDS_MAX}&reverse=true&phase=running,restarting,recovering,stopping`,
    onJob,
  );
  const { data: queued } = useResource(`/api/v1/jobs?limit=${SHOWN_MAX}&phase=queued`, onJob); // those that wait longest
  const { data: failed } = useResource("/api/v1/jobs?limit=3&reverse=true&phase=failed,timed_out", onJob);
  const { data: found } = useResource(`/api/v1/anomalies?limit=3&since=${RECENT_MS}`, onAnomaly);
  const events = useRecent();
  if (!status || !list || !active || !queued)
    return error ? html`<${Fault} error=${error} />` : html`<${Empty}>Loading…<//>`;
  const news = failed?.jobs.filter((job) => job.ended_ms > now() - RECENT_MS) ?? [];
  const attention = troubles(status, list.workers, found?.anomalies ?? [], [...news, ...active.jobs, ...queued.jobs]);
  return html`
    <div class="title"><h1>Overview</h1></div>
    <${Fault} error=${error} />
    <${Tiles} status=${status} workers=${list.workers} />
    ${attention.length > 0 && html`<${Attention} list=${attention} queued=${status.jobs.queued} />`}
    ${active.jobs.length > 0 && html`<div class="cards">${active.jobs.map((job) => html`<${Card} key=${job.id} job=${job} />`)}</div>`}
    <${Section} title="Latest events" more=${html`<a href="#/events">All events</a>`}>
      <${EventTable} events=${events} />
    <//>`;
}
