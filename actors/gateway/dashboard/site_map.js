// Draws the sites, and a line for each path between them.
import { bytes, milliseconds, plural } from "./format.js";
import { BOX, layOut, WIDTH } from "./site_layout.js";
import { html } from "./ui.js";

const NAME_MAX = 18; // characters in a box
const TEXT_HEIGHT = 15;
const CHARACTER_WIDTH = 7;

export const siteLink = (name) => `#/sites/${encodeURIComponent(name)}`;
export const roundTrip = ({ round_trip_us, estimated }) =>
  round_trip_us ? `${estimated ? "about " : ""}${milliseconds(round_trip_us / 1000)}` : "";
export const isTunnel = ({ kind }) => kind.startsWith("via_");
const shorten = (name) => ([...name].length > NAME_MAX ? `${[...name].slice(0, NAME_MAX - 1).join("")}…` : name);

function describe(paths) {
  const tunnel = paths.find(isTunnel);
  return [
    paths.map(roundTrip).find(Boolean),
    ...paths.filter((path) => path.bytes_per_s).map((path) => `${bytes(path.bytes_per_s)}/s to ${shorten(path.target)}`),
    tunnel && (tunnel.via ? `tunnel via ${shorten(tunnel.via)}` : "tunnel"),
  ].filter(Boolean);
}

// A line is 1.5 wide up to 1 MB/s, and grows by 1 for each factor of 10.
const widthOf = (paths) => 1.5 + Math.log10(Math.max(1e6, ...paths.map((path) => path.bytes_per_s)) / 1e6);

function Line({ a, b, paths }) {
  const style = paths.some(isTunnel) ? "tunnel" : paths.every((path) => path.estimated) ? "estimated" : "direct";
  return html`
    <line class=${style} x1=${a.x} y1=${a.y} x2=${b.x} y2=${b.y} stroke-width=${widthOf(paths)}>
      <title>${a.site.name} and ${b.site.name}: ${describe(paths).join(", ")}</title>
    </line>`;
}

function Label({ label, paths }) {
  const texts = describe(paths);
  const top = label.y + 4 - ((texts.length - 1) * TEXT_HEIGHT) / 2;
  const width = CHARACTER_WIDTH * Math.max(0, ...texts.map((text) => text.length));
  return html`
    <g class="label">
      <rect x=${label.x - width / 2} y=${top - 12} width=${width} height=${texts.length * TEXT_HEIGHT} />
      ${texts.map((text, i) => html`<text x=${label.x} y=${top + i * TEXT_HEIGHT}>${text}</text>`)}
    </g>`;
}

function Box({ site, x, y, chosen }) {
  const workers = site.active < site.workers ? `${site.active} of ${plural(site.workers, "worker")}` : plural(site.workers, "worker");
  const notes = [(site.workers > 0 || !site.masters.length) && workers, site.masters.length > 0 && plural(site.masters.length, "master")].filter(Boolean);
  const tone = site.active < site.workers ? (site.active ? "warn" : "bad") : "";
  return html`
    <a class=${`site ${tone}`} href=${chosen ? "#/sites" : siteLink(site.name)} aria-current=${chosen ? "page" : undefined}>
      <title>${site.name}</title>
      <rect x=${x - BOX.width / 2} y=${y - BOX.height / 2} width=${BOX.width} height=${BOX.height} rx="8" />
      <text class="name" x=${x} y=${y - 4}>${shorten(site.name)}</text>
      <text x=${x} y=${y + 14}>${notes.join(", ")}</text>
    </a>`;
}

export function SiteMap({ list, chosen }) {
  const { height, places, lines, isComplete } = layOut(list, chosen);
  return html`
    <div class="map">
      <svg viewBox=${`0 0 ${WIDTH} ${height}`} role="group" aria-label="Map of the sites">
        ${lines.map((line) => html`<${Line} ...${line} />`)}
        ${lines.filter((line) => line.label).map((line) => html`<${Label} ...${line} />`)}
        ${places.map((place) => html`<${Box} key=${place.site.name} ...${place} chosen=${place.site.name === chosen} />`)}
      </svg>
    </div>
    <p class="legend">
      <span>Solid: direct</span><span>Dashed: tunnel</span><span>Dotted: not measured</span>
      ${!isComplete && html`<span>The map shows a part. Choose a site, or see the tables.</span>`}
    </p>`;
}
