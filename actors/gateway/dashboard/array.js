// An array of jobs: its progress and its members.
import { count } from "./format.js";
import { arrayPath, describeMembers } from "./job_rows.js";
import { JobList } from "./jobs.js";
import { useResource } from "./live.js";
import { Empty, Facts, Fault, html, State } from "./ui.js";

export function JobArray({ id, group }) {
  const { data, error } = useResource(arrayPath(id), { matches: (event) => event.topic === "job" });
  if (!data) return error ? html`<${Fault} error=${error} />` : html`<${Empty}>Loading…<//>`;
  return html`
    <div class="title">
      <h1><a href="#/jobs">Jobs</a> <span>/</span> ${id}</h1>
      <${State} is=${data.phase} />
    </div>
    <${Facts} items=${[
      ["Owner", data.owner || "–"],
      ["Indexes", data.array.indexes],
      ["Members", `${count(data.array.size)}: ${describeMembers(data)}`],
    ]} />
    <${JobList} filter=${{ array: id }} group=${group} />`;
}
