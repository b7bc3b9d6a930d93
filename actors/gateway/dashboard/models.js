// The models that the masters keep of a training.
import { useState } from "preact/hooks";
import { get, post } from "./api.js";
import { mayRefresh, useCaller } from "./caller.js";
import { download, readPiece } from "./download.js";
import { bytes, count, number } from "./format.js";
import { useResource } from "./live.js";
import { makeEnd, makeHeader, makePadding } from "./tar.js";
import { Ago, Empty, Fault, html, Table } from "./ui.js";

const RANGE_BYTES = 2 ** 21;

const findPath = (job, route) => `/api/v1/jobs/${encodeURIComponent(job)}/${route}`;
const findContents = (job, model) => findPath(job, `model/contents?model=${model.bundle}`);

// Yields each piece, with the size of the whole file. file: of the folder; "" for all tensors.
async function* readFile({ job, model, average }, file, signal) {
  const options = `${file && `&file=${encodeURIComponent(file)}`}${average ? "&average=true" : ""}`;
  const path = findPath(job, `model?model=${model.bundle}&length=${RANGE_BYTES}${options}`);
  for (let offset = 0, size = 1; offset < size; ) {
    const { headers, data } = await readPiece(`${path}&offset=${offset}`, signal);
    size = Number(headers.get("X-Nexus-Size"));
    if (!size || !data.length) throw new Error("the master has sent a part of it without its size");
    yield { data, size, offset };
    offset += data.length;
  }
}

async function* readTensors(order, signal) {
  for await (const { data } of readFile(order, "", signal)) yield data;
}

async function* readArchive(order, folder, signal) {
  const { files } = await get(findContents(order.job, order.model), { signal, wait: 40000 });
  for (const file of files)
    for await (const { data, size, offset } of readFile(order, file, signal)) {
      if (!offset) yield makeHeader(folder, file, size, order.model.saved_ms);
      yield data;
      if (offset + data.length === size) yield makePadding(size);
    }
  yield makeEnd();
}

function Save({ isFolder, children, ...order }) {
  const { job, model, average } = order;
  const name = `${job}-${model.progress}${average ? "-average" : ""}`;
  const options = `--at ${model.progress}${average ? " --average" : ""}`;
  const save = () =>
    download({
      name: `${name}.${isFolder ? "tar" : "safetensors"}`,
      size: model.bytes,
      read: (signal) => (isFolder ? readArchive(order, name, signal) : readTensors(order, signal)),
      command: `nexus job model ${job}${isFolder ? ` ${name}/` : ""} ${options}`,
    });
  return html`<button onClick=${save}
    title=${`Download the model at progress ${model.progress} as ${isFolder ? "an archive" : "safetensors"}`}>
    ${children}</button>`;
}

function Refresh({ job, list }) {
  const caller = useCaller();
  const [{ requested = 0, error }, setAnswer] = useState({});
  if (list.ended || !mayRefresh(caller, job)) return null;
  const ask = () => post(findPath(job.id, "models/refresh")).then(setAnswer, (error) => setAnswer({ error }));
  const waits = Math.max(requested, list.requested) > list.answered;
  return html`
    <button disabled=${waits} onClick=${ask}>${waits ? "Waiting for a fresh model…" : "Save a fresh model"}</button>
    <${Fault} error=${error} />`;
}

// detail: of the job. It has a model.
export function NewestModel({ detail: { job, membership, models: list } }) {
  const model = list.models.at(-1);
  const trained = model.final ? 0 : Math.max(job.trained?.progress ?? 0, membership.batches);
  return html`
    at progress ${count(model.progress)}${trained > model.progress && ` of ${count(trained)} trained`},
    ${" "}${bytes(model.bytes)}, saved <${Ago} at=${model.saved_ms} />
    ${" "}<${Save} job=${job.id} model=${model} isFolder>Download the model<//>
    ${" "}<${Refresh} job=${job} list=${list} />`;
}

const capitalize = (text) => text[0].toUpperCase() + text.slice(1);

export function Models({ job, list }) {
  const newest = list?.models.at(-1);
  const { data: contents } = useResource(!!newest && findContents(job, newest), { matches: () => false, every: 60000 });
  const [average, setAverage] = useState(false);
  if (!newest) return html`<${Empty}>The job has no model${list?.note && `: ${list.note}`}<//>`;
  const save = (model) => html`
    <${Save} job=${job} model=${model} average=${average} isFolder>Folder<//>
    ${" "}<${Save} job=${job} model=${model} average=${average}>Tensors<//>`;
  const columns = [
    { title: "Progress", class: "slim right", show: (model) => count(model.progress) },
    { title: "Saved", class: "slim", show: (model) => html`<${Ago} at=${model.saved_ms} />` },
    { title: "Loss", class: "slim right", show: (model) => (model.has_loss ? number(model.loss) : "–") },
    { title: "Size", class: "slim right", show: (model) => bytes(model.bytes) },
    { title: "Note", class: "grows", show: (model) => (model.from_job ? `of job ${model.from_job}` : model.final ? "final" : "") },
    { title: "Download", class: "slim right", show: save },
  ];
  return html`
    ${list.note && html`<p class="why">No newer model: ${list.note}</p>`}
    ${list.why_dropped && html`<p class="why">Other models were ${list.why_dropped}</p>`}
    ${contents?.left_out && html`<p class="why">${capitalize(contents.left_out)}</p>`}
    ${contents?.folder_note && html`<p class="why">The folder: ${contents.folder_note}</p>`}
    ${(contents?.average || average) && html`
      <p class="why"><label>
        <input type="checkbox" checked=${average} onChange=${(event) => setAverage(event.target.checked)} />
        ${" "}Download the moving average ${contents?.average}
      </label></p>`}
    <${Table} label="Models" columns=${columns} rows=${[...list.models].reverse()} id=${(model) => model.bundle} />`;
}
