// The sites with their prices, and the paths between them.
import { bytes, milliseconds, number, price } from "./format.js";
import { useResource } from "./live.js";
import { PATH_TONES } from "./paths.js";
import { isTunnel, roundTrip, siteLink, SiteMap } from "./site_map.js";
import { Cut, Empty, Fault, html, Section, State, Table } from "./ui.js";

const free = (site, name, show) =>
  site.resources[name] ? html`${show(site.free[name])} <small>of ${show(site.resources[name])}</small>` : "–";

const SITE_COLUMNS = [
  { title: "Site", class: "name", show: (site) => site.name },
  { title: "Workers", class: "slim right", show: (site) => html`${site.active} <small>of ${site.workers}</small>` },
  { title: "Free cores", class: "slim right wide", show: (site) => free(site, "cpu", number) },
  { title: "Free GPUs", class: "slim right wide", show: (site) => free(site, "gpus", number) },
  { title: "Worker hour", class: "slim right", show: (site) => (site.priced ? price(site.price_hour) : "no price") },
  { title: "GB out", class: "slim right wide", show: (site) => (site.priced ? price(site.price_gb) : "–") },
  {
    title: "Nearest master",
    class: "slim right wide",
    show: (site) =>
      site.nearest_master ? html`${milliseconds(site.master_round_trip_us / 1000)} <small>${site.nearest_master}</small>` : "–",
  },
  { title: "Masters", class: "grows wide", show: (site) => html`<${Cut}>${site.masters.join(", ")}<//>` },
];

const PATH_COLUMNS = [
  { title: "From", class: "slim", show: (path) => path.source },
  { title: "To", class: "slim", show: (path) => path.target },
  { title: "Round trip", class: "slim right", show: (path) => roundTrip(path) || "–" },
  { title: "Rate", class: "slim right", show: (path) => (path.bytes_per_s ? `${bytes(path.bytes_per_s)}/s` : "–") },
  {
    title: "Kind",
    class: "slim wide",
    show: ({ kind }) => (kind === "none" ? "–" : html`<${State} is=${kind} tone=${PATH_TONES[kind]} />`),
  },
  { title: "Tunnels", class: "slim right wide", show: (path) => path.tunnels },
  { title: "Via", class: "grows wide", show: (path) => (isTunnel(path) ? path.via : "") },
];

export function Sites({ chosen }) {
  const { data, error } = useResource(`/api/v1/sites${chosen ? `?site=${encodeURIComponent(chosen)}` : ""}`, {
    matches: (event) => event.topic === "site",
    every: 3000,
  });
  const title = html`
    <div class="title"><h1>${chosen ? html`<a href="#/sites">Sites</a> <span>/</span> ${chosen}` : "Sites"}</h1></div>
    <${Fault} error=${error} />`;
  if (!data) return html`${title}${!error && html`<${Empty}>Loading…<//>`}`;
  return html`
    ${title}
    <section class="panel"><${SiteMap} list=${data} chosen=${chosen} /></section>
    <${Section} title="Resources and prices">
      <${Table} tall label="Sites" columns=${SITE_COLUMNS} rows=${data.sites} id=${(site) => site.name}
        link=${(site) => siteLink(site.name)} />
    <//>
    <${Section} title="Paths" more=${html`<small>${data.note}</small>`}>
      <${Table} tall label="Paths between sites" columns=${PATH_COLUMNS} rows=${data.paths}
        id=${(path) => JSON.stringify([path.source, path.target])} empty="No path is measured yet" />
    <//>`;
}
