// The files that the ranks of a job have stored, one run at a time.
import { useEffect, useState } from "preact/hooks";
import { download } from "./download.js";
import { readBundle, readFile } from "./files.js";
import { bytes, date } from "./format.js";
import { Cut, Empty, Fault, html, Table } from "./ui.js";

const KEPT_NOTICE = "MORE-OUTPUTS-ON-WORKER.txt"; // actors/protocol/messages/kept.h

export const isZero = (key) => !key || /^0+$/.test(key);

// Returns the runs with outputs. A later run on the same worker replaces those of an earlier one.
export function storedRuns(task) {
  const stored = task.runs.filter((run) => !isZero(run.outputs) || run.kept.files);
  return [...new Map(stored.map((run) => [run.worker, run])).values()];
}

// If the worker does not answer, the masters' notes stand for its files.
async function readOutputs(job, { rank, attempt, outputs, kept }) {
  const entries = new Map();
  const add = (list) => list.forEach((entry) => entry.kind !== "folder" && entries.set(entry.path, entry));
  let error;
  try {
    if (!isZero(outputs)) add(await readBundle(outputs));
    if (!isZero(kept.bundle)) {
      entries.delete(KEPT_NOTICE);
      add(await readBundle(kept.bundle, `?${new URLSearchParams({ job, rank, attempt })}`));
    }
  } catch (fault) {
    error = fault;
  }
  return { files: [...entries.values()], error };
}

function Files({ job, run }) {
  const [{ files, error }, setState] = useState({});
  useEffect(() => void readOutputs(job, run).then(setState), []);
  const save = (file) =>
    download({ name: file.path.split("/").at(-1), size: file.size, read: (signal) => readFile(file, signal), command: `nexus job fetch ${job}` });
  const describe = ({ path, kind, text }) => (kind === "file" ? path : `${path} (${kind === "link" ? "link to" : "left out:"} ${text})`);
  const columns = [
    { title: "File", class: "grows", show: (file) => html`<${Cut}>${describe(file)}<//>` },
    { title: "Size", class: "slim right", show: (file) => file.kind === "file" && bytes(file.size) },
    { title: "", class: "slim right", show: (file) => file.kind === "file" && html`<button onClick=${() => save(file)}>Download</button>` },
  ];
  return html`
    <${Fault} error=${error} what="The list is incomplete" />
    <${Table} label="Outputs" columns=${columns} rows=${files} id=${(file) => file.path} empty="No files" />`;
}

export function Outputs({ job, tasks }) {
  const [chosen, setChosen] = useState();
  const runs = tasks.flatMap((task) => storedRuns(task).sort((a, b) => b.attempt - a.attempt).map((run) => ({ ...run, rank: task.rank })));
  const title = (run) => `Rank ${run.rank}, run ${run.attempt} on ${run.worker_name}`;
  const run = runs.find((each) => title(each) === chosen) ?? runs[0];
  if (job.purged_ms) return html`<${Empty}>The outputs were purged on ${date(job.purged_ms)}<//>`;
  if (!run) return html`<${Empty}>No rank has stored outputs that you may read<//>`;
  return html`
    <div class="outputs">
      ${runs.length > 1 && html`
        <select aria-label="Run" value=${title(run)} onChange=${(event) => setChosen(event.target.value)}>
          ${runs.map((each) => html`<option>${title(each)}</option>`)}
        </select>`}
      <${Files} key=${title(run) + run.outputs} job=${job.id} run=${run} />
    </div>`;
}
