// Several jobs: how they differ, and one chart for each metric.
import { useEffect, useMemo, useState } from "preact/hooks";
import { Charts, Swatch } from "./chart.js";
import { ended, JobLinks } from "./job.js";
import { useResource } from "./live.js";
import { useCurves } from "./metrics.js";
import { Empty, Fault, html, Section, State, Table } from "./ui.js";

export const COMPARED_MAX = 8; // style.css has so many colours

function Run({ id, index, report }) {
  const { data, error } = useResource(`/api/v1/jobs/${encodeURIComponent(id)}`, { matches: (event) => event.name === id });
  const curves = useCurves(id, !!data && !ended(data.job.phase));
  useEffect(() => report((all) => new Map(all).set(id, { job: data?.job, curves })), [curves, data]);
  return html`
    <div>
      <${Swatch} index=${index} /><${JobLinks} ids=${[id]} /> ${data?.job.array_id && `index ${data.job.array_index}`}
      ${data && html` <${State} is=${data.job.phase} />`}
      <${Fault} error=${error} />
    </div>`;
}

const quote = (word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : JSON.stringify(word));

// Returns [path, text] for each value, as a job file has it.
function flatten(value, path = "") {
  if (Array.isArray(value)) return [[path, value.map(quote).join(" ")]];
  if (typeof value !== "object") return [[path, String(value)]];
  return Object.entries(value ?? {}).flatMap(([name, inner]) => flatten(inner, path ? `${path}.${name}` : name));
}

function listSettings({ owner, array_id, array_index, image_digest, spec: { bundle, ...spec } }) {
  const more = { owner, array_index: array_id ? array_index : "", image_digest, "content of files": /[^0]/.test(bundle ?? "") ? bundle.slice(0, 12) : "" };
  return new Map(flatten({ ...spec, ...more }));
}

function Differences({ jobs }) {
  const settings = jobs.map(listSettings);
  const text = (i, name) => settings[i].get(name) || "–";
  const isHidden = (name) => name.startsWith("env.") && jobs.some((_, i) => text(i, name) === "***"); // it may differ
  const names = [...new Set(settings.flatMap((each) => [...each.keys()]))];
  const columns = [
    { title: "Setting", class: "name", show: (name) => name },
    ...jobs.map((job, i) => ({ title: job.id, show: (name) => text(i, name) })),
  ];
  return html`
    <${Section} title="Differences" class="differences" more=${names.some(isHidden) && html`<small>Only admins see the values of env</small>`}>
      <${Table} label="Differences" columns=${columns} id=${(name) => name} empty="The jobs have the same settings"
        rows=${names.filter((name) => isHidden(name) || jobs.some((_, i) => text(i, name) !== text(0, name)))} />
    <//>`;
}

export function Compare({ list }) {
  const ids = [...new Set(list.split(",").filter(Boolean))].slice(0, COMPARED_MAX);
  const [known, setKnown] = useState(new Map());
  const runs = useMemo(() => ids.map((id) => known.get(id)?.curves ?? []), [known]);
  const jobs = ids.map((id) => known.get(id)?.job);
  return html`
    <div class="title"><h1><a href="#/jobs">Jobs</a> <span>/</span> Comparison</h1></div>
    <div class="legend">${ids.map((id, i) => html`<${Run} key=${id} id=${id} index=${i} report=${setKnown} />`)}</div>
    ${jobs.filter(Boolean).length > 1 && html`<${Differences} jobs=${jobs.filter(Boolean)} />`}
    ${runs.flat().length ? html`<${Charts} runs=${runs} starts=${jobs.map((job) => job?.started_ms ?? 0)} />` : html`<${Empty}>No metrics yet<//>`}`;
}
