// The users, what they use, and their quotas.
import { bytes, count, number } from "./format.js";
import { useResource } from "./live.js";
import { Fault, html, Table } from "./ui.js";

const isUser = (name) => name !== "default" && name !== "-";
const quota = (title, field, write) => ({
  title,
  class: "slim right",
  show: ({ used, limits }) => html`${write(used[field])}${limits[field] >= 0 && html` <small>of ${write(limits[field])}</small>`}`,
});

const columns = [
  { title: "User", class: "name", show: ({ name }) => (isUser(name) ? html`<a href=${`#/users/${encodeURIComponent(name)}`}>${name}</a>` : name) },
  { title: "Running", class: "slim right wide", show: (user) => count(user.running) },
  { title: "Queued", class: "slim right wide", show: (user) => count(user.queued) },
  quota("Cores", "cpu", number),
  quota("Memory", "memory", bytes),
  quota("GPUs", "gpus", count),
  { title: "Of the cluster", class: "slim right wide", show: (user) => `${Math.round(user.dominant_share * 100)}%` },
  { title: "Share", class: "slim right wide", show: ({ limits }) => number(limits.share) },
  { title: "Highest priority", class: "slim right wide", show: ({ limits }) => limits.max_priority },
];

export function Users() {
  const { data, error } = useResource("/api/v1/users", { matches: (event) => event.topic === "job" });
  return html`
    <div class="title"><h1>Users</h1></div>
    <${Fault} error=${error} />
    <${Table} tall label="Users" columns=${columns} rows=${data?.users} id=${(user) => user.name} />`;
}
