// Elastic jobs: their size, and the share of each rank in the trained batches.
import { count, number, plural } from "./format.js";
import { Empty, html, Table } from "./ui.js";

export const range = ({ elastic, min, max }) => (elastic ? `${min} to ${max}` : String(min));
export const ranksOf = (gang) => (gang.elastic ? `${range(gang)} ranks` : plural(gang.min, "rank"));
// An elastic job has all ranks up to its maximum. Most may never run.
export const hasRun = (task) => !task.vacant || task.runs.length > 0;

export function Shares({ membership }) {
  const { shares, batches, batches_per_s } = membership;
  if (!batches) return html`<${Empty}>No rank has trained a batch yet.<//>`;
  const largest = Math.max(...shares.map((share) => share.percent));
  const columns = [
    { title: "Rank", class: "slim", show: (share) => share.rank },
    { title: "Last worker", class: "slim", show: (share) => share.worker },
    { title: "Batches", class: "slim right wide", show: (share) => count(share.batches) },
    {
      title: "A second",
      class: "slim right",
      show: (share) => (share.running ? number(+share.batches_per_s.toPrecision(3)) : "–"),
    },
    { title: "Share", class: "slim right", show: (share) => `${share.percent.toFixed(1)} %` },
    {
      title: "",
      class: "grows",
      show: ({ percent, running }) => html`
        <span class="bar" aria-hidden="true">
          <i class=${running || !membership.running ? "part0" : "part1"} style=${{ width: `${(100 * percent) / largest}%` }}></i>
        </span>`,
    },
  ];
  return html`
    <p class="about">The ranks have trained ${count(batches)} batches${batches_per_s > 0 && `, now ${number(+batches_per_s.toPrecision(3))} a second`}.</p>
    <${Table} label="Shares of the ranks" columns=${columns} rows=${shares} id=${(share) => share.rank} />`;
}
