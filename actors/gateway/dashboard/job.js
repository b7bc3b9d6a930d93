// A job: what it does, why it waits, its curves, ranks and output.
import { useMemo } from "preact/hooks";
import { post } from "./api.js";
import { mayLookInside, mayStop, useCaller } from "./caller.js";
import { Charts } from "./chart.js";
import { bytes, clock, date, duration, plural, price } from "./format.js";
import { Inside } from "./inside.js";
import { useResource } from "./live.js";
import { Log } from "./log.js";
import { hasRun, ranksOf, Shares } from "./membership.js";
import { useCurves } from "./metrics.js";
import { Models, NewestModel } from "./models.js";
import { isZero, Outputs, storedRuns } from "./outputs.js";
import { Paths } from "./paths.js";
import { Profile } from "./profile.js";
import { Behind, Resume } from "./resume.js";
import { Throughput } from "./throughput.js";
import { Ago, AskButton, Cut, Duration, Empty, Facts, Fault, html, Section, State, Table, Tabs } from "./ui.js";
import { hasSteps, Steps, Usage, useHistory } from "./usage.js";

export const JobLinks = ({ ids }) => ids.map((id, i) => html`${i ? ", " : ""}<a href=${`#/jobs/${encodeURIComponent(id)}`}>${id}</a>`);

/** Returns a fact for each list of jobs that the job waits for. */
function describeAfter(spec) {
  const lists = { "After success of": spec.after, "After end of": spec.after_any, "After failure of": spec.after_failure };
  return Object.entries(lists)
    .filter(([, ids]) => ids?.length)
    .map(([title, ids]) => [title, html`<${JobLinks} ids=${ids} />`]);
}

function describeConstraints({ constraints }) {
  const labels = Object.entries(constraints?.labels ?? {}).map(([name, value]) => `${name}=${value}`);
  const memory = constraints?.gpu_memory && `${(constraints.gpu_memory / 2 ** 30).toFixed(1)} GiB of GPU memory`;
  return [...labels, constraints?.gpu_models?.join(" or "), memory].filter(Boolean).join(", ");
}

export const ended = (phase) => ["succeeded", "failed", "cancelled", "timed_out"].includes(phase);
const isVacant = (task) => task.vacant && task.phase !== "failed";
const phaseOf = (task) => (task.lost ? "lost" : isVacant(task) ? "vacant" : task.preparing ? "preparing" : task.phase);
const STANDSTILLS = ["NoProgress", "Hang", "BusyRank"];
// The message of a job that runs or has succeeded says nothing new, unless it waits.
export const whyOf = (job) =>
  job.reason === "Preparing" ? `Preparing ${job.message}` : ["running", "succeeded"].includes(job.phase) && !STANDSTILLS.includes(job.reason) ? "" : job.message;

function StopButton({ job }) {
  const { stop, gang } = job.spec;
  return html`
    <${AskButton} label="Stop" title=${`Stop ${job.id}?`} action="Stop the job" keep="Keep it running"
      act=${() => post(`/api/v1/jobs/${encodeURIComponent(job.id)}/stop`)}>
      <p>${gang.elastic ? "Its ranks are" : gang.min === 1 ? "Its rank is" : `Its ${gang.min} ranks are`} asked to end (SIG${stop.signal}), and killed after ${duration(stop.grace)}.
         A training can be resumed later, as a new job.</p>
    <//>`;
}

// Returns the most memory that the curve of each rank shows.
const findTops = (usage) =>
  new Map(usage?.series.filter(({ gpu }) => gpu < 0).map(({ rank, now, points }) => [rank, Math.max(now.memory, ...points.map(({ mean }) => mean.memory))]));

// Returns how far the model of a running rank is, or "".
function describeTransfer({ traffic }, task) {
  const transfer = traffic?.find(({ rank, attempt }) => rank === task.rank && attempt === task.attempt)?.transfer;
  if (!transfer?.bytes_total || task.phase !== "running" || task.lost || task.finishing) return "";
  const left = transfer.left_ms ? `, ${duration(Math.max(transfer.left_ms, 1000))} left` : "";
  return `the model travels: ${bytes(transfer.bytes_done)} of ${bytes(transfer.bytes_total)}${left}`;
}

function Ranks({ detail, path }) {
  const { tasks, workers } = detail;
  const tops = findTops(useHistory(path)); // the peak of a running rank is reported only in steps
  const peak = (task) => Math.max(0, tops.get(task.rank) ?? 0, ...task.runs.map((run) => run.memory_peak));
  const names = new Map(workers.map((worker) => [worker.key, worker]));
  const last = (task) => task.runs.at(-1);
  const gpus = (task) => last(task)?.gpus; // only with a range of GPUs
  const columns = [
    { title: "Rank", class: "slim", show: (task) => task.rank },
    { title: "Phase", class: "slim", show: (task) => html`<${State} is=${phaseOf(task)} />` },
    {
      title: "Worker",
      class: "slim",
      show: (task) => (isZero(task.worker) ? (last(task)?.worker_name ?? "–") : names.get(task.worker)?.name),
    },
    ...(tasks.some(gpus) ? [{ title: "GPUs", class: "slim right", show: (task) => gpus(task) ?? "–" }] : []),
    { title: "Peak memory", class: "slim right wide", show: (task) => (peak(task) ? bytes(peak(task)) : "–") },
    { title: "Runs", class: "slim right wide", show: (task) => Math.max(task.runs.length, task.attempt) },
    {
      title: "What happened last",
      class: "grows",
      show: (task) => html`<${Cut}>${describeTransfer(detail, task) || task.reason || last(task)?.gpu_fault || last(task)?.ending || ""}<//>`,
    },
  ];
  return html`
    <${Section} title="Ranks" class="ranks" more=${html`<small>${summary(tasks)}</small>`}>
      <${Table} label="Ranks" columns=${columns} rows=${tasks.filter(hasRun)} id=${(task) => task.rank} empty="It has no ranks yet" />
    <//>`;
}

// Names the outputs that do not fit on the masters.
function Kept({ task }) {
  return storedRuns(task)
    .filter((run) => run.kept.files)
    .map(
      ({ kept, worker_name }) => html`
        <p class="why">Rank ${task.rank}: ${kept.names} (${bytes(kept.bytes)}) ${kept.files === 1 ? "stays" : "stay"} on worker ${worker_name} until ${date(kept.until_ms)}: ${kept.why}</p>`,
    );
}

const HANGS_SHOWN = 4;

// Only the job's owner and admins get the stack.
function Hang({ task: { rank, hang } }) {
  return html`
    <${Section} title=${hang.killed ? `Rank ${rank} hung in attempt ${hang.attempt}, and was killed` : `Rank ${rank} hangs`}>
      <pre class="stack" tabindex="0">${hang.stack || hang.place || "No stack is available."}</pre>
    <//>`;
}

function summary(tasks) {
  const phases = {};
  for (const task of tasks) phases[phaseOf(task)] = (phases[phaseOf(task)] ?? 0) + 1;
  return Object.entries(phases)
    .map(([phase, amount]) => `${amount} ${phase}`)
    .join(", ");
}

function describeSize({ job, tasks, membership }) {
  const { gang } = job.spec;
  if (!gang.elastic) return plural(tasks.length || gang.min, "rank");
  return ended(job.phase) ? ranksOf(gang) : `${job.resizing?.size || membership.running} (min ${gang.min}, max ${gang.max})`;
}

const describeCost = (cost, over) =>
  html`${price(cost.total)}${!over && html` <small>ranks ${price(cost.per_hour)} an hour</small>`}`;

function Events({ job }) {
  const { data } = useResource(`/api/v1/events?name=${encodeURIComponent(job)}&tail=200`, {
    matches: (e) => e.name === job,
    every: 30000,
  });
  const columns = [
    { title: "Time", class: "slim", show: (e) => clock(e.time_ms) },
    { title: "Rank", class: "slim", show: (e) => (e.rank < 0 ? "–" : e.rank) },
    { title: "State", class: "slim", show: (e) => html`<${State} is=${e.state} />` },
    { title: "Why", class: "grows", show: (e) => html`<${Cut}>${e.message}<//>` },
  ];
  return html`<${Table} label="Events of the job" columns=${columns} rows=${data && [...data.events].reverse()}
    id=${(e) => `${e.index}.${e.rank}.${e.state}`} />`;
}

const Specification = ({ job }) => html`<pre tabindex="0">${JSON.stringify(job.spec, null, 2)}</pre>`;

const PARTS = [
  ["time", "Where the time goes"],
  ["paths", "Paths"],
  ["events", "Events"],
  ["outputs", "Outputs"],
  ["models", "Models"],
  ["specification", "Specification"],
];

export function Job({ id, part }) {
  const path = `/api/v1/jobs/${encodeURIComponent(id)}`;
  const { data, error } = useResource(path, { matches: (event) => event.name === id, every: 3000 });
  const caller = useCaller();
  const phase = data?.job.phase;
  const all = useCurves(id, !!phase && !ended(phase));
  const isCounted = hasSteps(useHistory(!!data && path)); // then the speed need not be derived from metrics
  const curves = useMemo(() => all.filter((curve) => !(isCounted && curve.isDerived)), [all, isCounted]);
  if (!data) return error ? html`<${Fault} error=${error} />` : html`<${Empty}>Loading…<//>`;
  const { job, tasks, membership } = data;
  const { gang } = job.spec;
  const over = ended(phase);
  const model = data.models?.models.at(-1);
  const hasShares = gang.elastic && job.spec.launch !== "torchrun";
  const usual = hasShares ? "shares" : over || !data.shards.length ? "events" : "time";
  const chosen = part ?? (!over && data.shards.length && job.stall.reason ? "paths" : usual);
  const address = (name) => `#/jobs/${encodeURIComponent(id)}/${name}`;
  return html`
    <div class="title">
      <h1><a href="#/jobs">Jobs</a> <span>/</span> ${id}</h1>
      <${State} is=${phase} />
      ${!over && phase !== "stopping" && mayStop(caller, job) && html`<${StopButton} job=${job} />`}
    </div>
    <${Fault} error=${error} />
    ${whyOf(job) && html`<p class=${`why ${phase}`}>${whyOf(job)}</p>`}
    <${Behind} list=${data.models} />
    ${over && !!model && html`<${Resume} job=${job} model=${model} caller=${caller} />`}
    ${phase === "running" && data.shards.length > 0 && html`<${Throughput} job=${id} />`}
    ${job.purged_ms > 0 && html`<p class="why">This job was purged on ${date(job.purged_ms)}: its files, outputs and models are deleted.</p>`}
    ${tasks.filter(hasRun).map((task) => html`<${Kept} key=${task.rank} task=${task} />`)}
    <${Facts} items=${[
      ["Submitted", html`<${Ago} at=${job.submitted_ms} />${job.owner && ` by ${job.owner}`}`],
      [over ? "Took" : "Runs for", html`<${Duration} from=${job.started_ms} to=${job.ended_ms} />`],
      ["Ranks", describeSize(data)],
      !!job.resizing?.change && ["Resized", job.resizing.change],
      phase === "running" && !!job.resizing?.delay && ["Growth", job.resizing.delay],
      !!job.array_id && ["Array", html`<${JobLinks} ids=${[job.array_id]} />, index ${job.array_index}`],
      ...describeAfter(job.spec),
      !!describeConstraints(job.spec) && ["Requires", describeConstraints(job.spec)],
      job.spec.constraints?.workers?.length > 0 && ["Trusts", job.spec.constraints.workers.join(", ")],
      !!job.spec.image && ["Image", job.spec.image],
      !!job.image_digest && ["Digest", job.image_digest],
      !over &&
        data.shards.length > 0 && [
          "Aggregators",
          `${data.shards.filter((shard) => shard.phase === "ready").length} of ${data.shards.length} ready`,
        ],
      data.bytes_pushed > 0 && ["Exchanged", `${bytes(data.bytes_pushed)} out, ${bytes(data.bytes_pulled)} in`],
      data.cost.bytes > 0 && ["Between sites", bytes(data.cost.bytes)],
      data.cost.priced && [over ? "Cost" : "Cost so far", describeCost(data.cost, over)],
      !!model && ["Model", html`<${NewestModel} detail=${data} />`],
      job.restarts > 0 && ["Restarts", job.restarts],
    ]} />
    ${tasks.filter((task) => task.hang?.found).slice(0, HANGS_SHOWN).map((task) => html`<${Hang} key=${task.rank} task=${task} />`)}
    ${curves.length > 0 && html`<${Charts} runs=${[curves]} starts=${[job.started_ms]} />`}
    <${Steps} path=${path} />
    <${Ranks} detail=${data} path=${path} />
    <${Log} job=${id} ranks=${[...tasks, ...(data.retired ?? [])].filter(hasRun).map((task) => task.rank)} />
    ${!over && tasks.some((task) => task.phase === "running") && mayLookInside(caller, job) && html`<${Inside} job=${id} />`}
    <${Usage} path=${path} />
    <section class="panel">
      <${Tabs} items=${hasShares ? [["shares", "Shares"], ...PARTS] : PARTS} chosen=${chosen} address=${address} label="Details" />
      ${chosen === "shares" && html`<${Shares} membership=${membership} />`}
      ${chosen === "time" && html`<${Profile} job=${id} runs=${phase === "running"} />`}
      ${chosen === "paths" && html`<${Paths} job=${id} />`}
      ${chosen === "events" && html`<${Events} job=${id} />`}
      ${chosen === "outputs" && html`<${Outputs} job=${job} tasks=${tasks} />`}
      ${chosen === "models" && html`<${Models} job=${id} list=${data.models} />`}
      ${chosen === "specification" && html`<${Specification} job=${job} />`}
    </section>`;
}
