// What waits for which resources: the jobs that more workers would help.
import { bytes, count, plural, resources } from "./format.js";
import { useResource } from "./live.js";
import { Cut, Duration, html, Section, Table } from "./ui.js";

const describeNeeds = (group) =>
  [
    group.optional && "optional: the jobs run without these ranks",
    group.sites.length > 0 && `site ${group.sites.join(" or ")}`,
    group.one_site && group.sites.length !== 1 && "one site",
    ...Object.entries(group.labels).map(([name, value]) => `label ${name}=${value}`),
    group.gpu_models.length > 0 && `GPU model ${group.gpu_models.join(" or ")}`,
    group.gpu_memory && `${bytes(group.gpu_memory)} on each GPU`,
    group.aggregators && "a worker for aggregators",
  ]
    .filter(Boolean)
    .join(", ");

const columns = [
  { title: "Oldest job", class: "name", show: (group) => group.oldest_job },
  { title: "Jobs", class: "slim right wide", show: (group) => count(group.jobs) },
  { title: "Ranks", class: "slim right", show: (group) => count(group.ranks) },
  { title: "Together", class: "slim right wide", show: (group) => count(group.gang) },
  { title: "Each rank", class: "slim", show: (group) => resources(group.resources) },
  { title: "Needs", class: "grows wide", show: (group) => html`<${Cut}>${describeNeeds(group)}<//>` },
  { title: "Priority", class: "slim right wide", show: (group) => group.priority },
  { title: "Waited", class: "slim right wide", show: (group) => html`<${Duration} from=${group.since_ms} />` },
];

// Shows nothing while no job waits, and if the masters are too old to say it.
export function Demand() {
  const { data } = useResource("/api/v1/scaling", { matches: (event) => event.topic === "scaling" });
  if (!data?.demand.length) return null;
  return html`
    <${Section} title="Waiting for workers" more=${data.omitted_jobs > 0 && `and ${plural(data.omitted_jobs, "more job")}`}>
      <${Table} label="Waiting for workers" columns=${columns} rows=${data.demand}
        id=${(group) => `${group.oldest_job} ${group.optional}`} link=${(group) => `#/jobs/${encodeURIComponent(group.oldest_job)}`} />
    <//>`;
}
