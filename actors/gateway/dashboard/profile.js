// Where the time of a training goes: what each rank does in a round.
import { bytes, milliseconds } from "./format.js";
import { useResource } from "./live.js";
import { Empty, html, Table } from "./ui.js";

const PARTS = [
  ["computing_ms", "computes"],
  ["waiting_ms", "waits for other ranks"],
  ["transfer_ms", "transfers"],
];

const Bar = ({ rank, longest }) => html`
  <span class="bar" role="img" aria-label=${PARTS.map(([name, text]) => `${text} ${milliseconds(rank[name])}`).join(", ")}>
    ${PARTS.map(([name, text], i) => html`<i class=${`part${i}`} title=${`${text}: ${milliseconds(rank[name])}`}
      style=${{ width: `${(100 * rank[name]) / longest}%` }}></i>`)}
  </span>`;

export const useProfile = (job, runs) =>
  useResource(runs && `/api/v1/jobs/${encodeURIComponent(job)}/profile`, { matches: () => false, every: 2000 });

export function Profile({ job, runs }) {
  const { data, error } = useProfile(job, runs);
  if (!runs) return html`<${Empty}>This is measured while the job runs.<//>`;
  if (!data) return html`<${Empty}>${error ? error.message : "Measuring…"}<//>`;
  if (!data.round_ms) return html`<${Empty}>${data.summary || "No round was measured yet."}<//>`;
  const longest = Math.max(...data.ranks.map((rank) => rank.computing_ms + rank.waiting_ms + rank.transfer_ms)) || 1;
  const columns = [
    { title: "Rank", class: "slim", show: (rank) => rank.rank },
    { title: "Worker", class: "slim", show: (rank) => rank.worker },
    { title: "A round", class: "slim right", show: (rank) => milliseconds(rank.round_ms) },
    { title: "", class: "grows", show: (rank) => html`<${Bar} rank=${rank} longest=${longest} />` },
  ];
  const sent = data.workers.reduce((sum, worker) => sum + worker.sent, 0);
  return html`
    <p class="about">${data.summary}</p>
    <p class="legend">${PARTS.map(([, text], i) => html`<span><i class=${`part${i}`}></i>${text}</span>`)}
      ${sent > 0 && html`<span>${bytes(sent)} between workers in a round</span>`}</p>
    <${Table} label="A round of each rank" columns=${columns} rows=${data.ranks} id=${(rank) => rank.rank} />`;
}
