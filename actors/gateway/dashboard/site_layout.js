// Where the map draws sites and the lines between them. Pure functions.

export const WIDTH = 900;
export const BOX = { width: 150, height: 58 };
const SITES_MAX = 10;
const LINES_MAX = 10; // more labels cover each other

const isUsed = (path) => path.bytes_per_s > 0 || path.tunnels > 0 || path.kind.startsWith("via_");
const bySize = (a, b) => b.masters.length - a.masters.length || b.workers - a.workers;

// Joins the two directions of each path: [{ a, b, paths }].
function pair(paths, places) {
  const lines = new Map();
  for (const path of paths) {
    if (path.source === path.target || !places.has(path.source) || !places.has(path.target)) continue;
    const [a, b] = [path.source, path.target].sort();
    const key = JSON.stringify([a, b]);
    if (!lines.has(key)) lines.set(key, { key, a: places.get(a), b: places.get(b), paths: [] });
    lines.get(key).paths.push(path);
  }
  return [...lines.values()];
}

// Lines through the middle would all have their labels there.
function placeLabel({ a, b }, amount) {
  const part = 2 * Math.abs(a.index - b.index) === amount && amount > 2 ? 0.32 : 0.5;
  return { x: a.x + (b.x - a.x) * part, y: a.y + (b.y - a.y) * part };
}

// Puts the largest sites on a ring. The chosen one, if any, is in its middle.
export function layOut({ sites, paths }, chosen) {
  const middle = sites.find((site) => site.name === chosen);
  const largest = new Set(sites.filter((site) => site !== middle).sort(bySize).slice(0, SITES_MAX));
  const ring = sites.filter((site) => largest.has(site));
  const height = ring.length <= 2 ? 120 : ring.length <= 4 && !middle ? 360 : 520;
  const centre = { x: WIDTH / 2, y: height / 2 };
  const first = ring.length <= 2 ? Math.PI : -Math.PI / 2;
  const places = ring.map((site, index) => {
    const angle = first + (2 * Math.PI * index) / ring.length;
    const far = ring.length > 1 || middle ? 1 : 0;
    return {
      site,
      index,
      x: centre.x + far * (centre.x - BOX.width / 2 - 20) * Math.cos(angle),
      y: centre.y + far * (centre.y - BOX.height / 2 - 16) * Math.sin(angle),
    };
  });
  if (middle) places.push({ site: middle, index: NaN, ...centre });
  const all = pair(paths, new Map(places.map((place) => [place.site.name, place])));
  const lines = all.length > LINES_MAX ? all.filter((line) => line.paths.some(isUsed)) : all;
  return {
    height: ring.length === 3 ? Math.max(...places.map(({ y }) => y)) + BOX.height / 2 + 16 : height,
    places,
    lines: lines.map((line) => ({ ...line, label: lines.length <= LINES_MAX && placeLabel(line, ring.length) })),
    isComplete: places.length === sites.length && lines.length === all.length && all.length <= LINES_MAX,
  };
}
