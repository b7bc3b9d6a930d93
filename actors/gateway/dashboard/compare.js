// The curves of several jobs, with one chart for each metric.
import { useEffect, useMemo, useState } from "preact/hooks";
import { Charts, Swatch } from "./chart.js";
import { ended, JobLinks } from "./job.js";
import { useResource } from "./live.js";
import { useCurves } from "./metrics.js";
import { Empty, Fault, html } from "./ui.js";

export const COMPARED_MAX = 8; // style.css has so many colours

function Run({ id, index, report }) {
  const { data, error } = useResource(`/api/v1/jobs/${encodeURIComponent(id)}`, { matches: (event) => event.name === id });
  const curves = useCurves(id, !!data && !ended(data.job.phase));
  useEffect(() => report((all) => new Map(all).set(id, curves)), [curves]);
  return html`
    <div>
      <${Swatch} index=${index} /><${JobLinks} ids=${[id]} /> ${data?.job.array_id && `index ${data.job.array_index}`}
      <${Fault} error=${error} />
    </div>`;
}

export function Compare({ list }) {
  const ids = [...new Set(list.split(",").filter(Boolean))].slice(0, COMPARED_MAX);
  const [curves, setCurves] = useState(new Map());
  const runs = useMemo(() => ids.map((id) => curves.get(id) ?? []), [curves]);
  return html`
    <div class="title"><h1><a href="#/jobs">Jobs</a> <span>/</span> Comparison</h1></div>
    <div class="legend">${ids.map((id, i) => html`<${Run} key=${id} id=${id} index=${i} report=${setCurves} />`)}</div>
    ${runs.flat().length ? html`<${Charts} runs=${runs} />` : html`<${Empty}>No metrics yet<//>`}`;
}
