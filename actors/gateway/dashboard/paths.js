// How workers reach each other.
import { bytes, duration, milliseconds } from "./format.js";
import { useResource } from "./live.js";
import { Cut, Empty, html, State, Table } from "./ui.js";

export const PATH_TONES = { none: "bad", direct: "good", via_master: "warn" };
const isUp = (path) => path.kind !== "none";

const COLUMNS = [
  { title: "From", class: "slim", show: (path) => path.worker },
  { title: "To", class: "slim", show: (path) => path.other },
  { title: "Kind", class: "slim", show: (path) => html`<${State} is=${path.kind} tone=${PATH_TONES[path.kind]} />` },
  { title: "Via", class: "slim wide", show: (path) => (isUp(path) ? path.via : `missing for ${duration(path.down_ms)}`) },
  {
    title: "Round trip",
    class: "slim right wide",
    show: (path) => (path.round_trip_ms ? milliseconds(path.round_trip_ms) : "–"),
  },
  { title: "Rate", class: "slim right wide", show: (path) => (isUp(path) ? `${bytes(path.bytes_per_s)}/s` : "–") },
  { title: "Flows", class: "slim right wide", show: (path) => path.flows },
  { title: "Ways that have failed", class: "grows", show: (path) => html`<${Cut}>${path.failures}<//>` },
];

// Without a job: all paths.
export function Paths({ job }) {
  const { data, error } = useResource(`/api/v1/paths${job ? `?job_id=${encodeURIComponent(job)}` : ""}`, {
    matches: () => false,
    every: 3000,
  });
  if (!data && error) return html`<${Empty}>${error.message}<//>`;
  return html`
    <${Table} label="Paths" columns=${COLUMNS} rows=${data?.paths} id=${(path) => `${path.worker} ${path.other}`}
      empty=${data?.note} />
    ${data?.paths.length > 0 && data.note && html`<p class="about">${data.note}</p>`}
    ${data?.unanswered.length > 0 && html`<p class="about">No answer from ${data.unanswered.join(", ")}: their own paths are not listed.</p>`}`;
}
