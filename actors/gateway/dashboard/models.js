// The models that the masters keep of a training.
import { download, readPiece } from "./download.js";
import { bytes, count, number } from "./format.js";
import { Ago, Empty, html, Table } from "./ui.js";

const RANGE_BYTES = 2 ** 21;

async function* readModel(job, model, signal) {
  const path = `/api/v1/jobs/${encodeURIComponent(job)}/model?model=${model.bundle}&length=${RANGE_BYTES}`;
  for (let offset = 0, size = 1; offset < size; ) {
    const { headers, data } = await readPiece(`${path}&offset=${offset}`, signal);
    size = Number(headers.get("X-Nexus-Size"));
    if (!size || !data.length) throw new Error("the master has sent a part of it without its size");
    offset += data.length;
    yield data;
  }
}

function Save({ job, model }) {
  const save = () =>
    download({
      name: `${job}-${model.progress}.safetensors`,
      size: model.bytes,
      read: (signal) => readModel(job, model, signal),
      command: `nexus job model ${job} --at ${model.progress}`,
    });
  return html`<button aria-label=${`Download the model at progress ${model.progress}`} onClick=${save}>Download</button>`;
}

export const NewestModel = ({ job, model }) =>
  html`${bytes(model.bytes)}, saved <${Ago} at=${model.saved_ms} /> <${Save} job=${job} model=${model} />`;

export function Models({ job, list }) {
  if (!list?.models.length) return html`<${Empty}>The job has no model${list?.note && `: ${list.note}`}<//>`;
  const columns = [
    { title: "Progress", class: "slim right", show: (model) => count(model.progress) },
    { title: "Saved", class: "slim", show: (model) => html`<${Ago} at=${model.saved_ms} />` },
    { title: "Loss", class: "slim right", show: (model) => (model.has_loss ? number(model.loss) : "–") },
    { title: "Size", class: "slim right", show: (model) => bytes(model.bytes) },
    { title: "Note", class: "grows", show: (model) => (model.from_job ? `of job ${model.from_job}` : model.final ? "final" : "") },
    { title: "", class: "slim right", show: (model) => html`<${Save} job=${job} model=${model} />` },
  ];
  return html`
    ${list.note && html`<p class="why">No newer model: ${list.note}</p>`}
    ${list.why_dropped && html`<p class="why">Other models were ${list.why_dropped}</p>`}
    <${Table} label="Models" columns=${columns} rows=${[...list.models].reverse()} id=${(model) => model.bundle} />`;
}
