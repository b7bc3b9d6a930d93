// Keeps what the views show up to date.
import { useEffect, useState } from "preact/hooks";
import { get, now, onEvents, sleep, visible } from "./api.js";
import { onSession } from "./session.js";

const PAUSE_MS = 100; // between two requests for the same thing, however many events there are
const SHARE = 4; // and at least so many times as long as the master took for the answer
const KEPT_MAX = 50; // answers, so that a view that was open before appears at once
const sources = new Map(); // by path: { users, read, state: { data, error }, running, again, timer }

function find(path) {
  const source = sources.get(path) ?? { path, users: new Set(), state: {} };
  sources.delete(path);
  sources.set(path, source); // the last one is the newest
  for (const [other, { users }] of sources) {
    if (sources.size <= KEPT_MAX) break;
    if (!users.size && other !== path) sources.delete(other);
  }
  return source;
}

async function load(source) {
  source.again = source.running;
  if (source.running || !source.users.size) return;
  source.running = true;
  clearTimeout(source.timer);
  await visible();
  const start = performance.now();
  try {
    source.state = { data: await source.read(source.path) };
  } catch (error) {
    source.state = { data: source.state.data, error };
  }
  source.users.forEach(({ show }) => show(source.state));
  await sleep(Math.max(PAUSE_MS, SHARE * (performance.now() - start)));
  source.running = false;
  const every = Math.min(...[...source.users].map((user) => user.every));
  if (source.again) load(source);
  else if (source.users.size) source.timer = setTimeout(load, every, source);
}

// Another user must not see what this one has read.
onSession(() => sources.forEach((source) => (source.state = {})));

onEvents((events) => {
  for (const source of sources.values())
    if ([...source.users].some(({ matches }) => !events.length || events.some(matches))) load(source);
});

// Reads a path of the API: after each event that matches, and at least every so many ms. Returns
// { data, error }. The data stays there while it is read again.
export function useResource(path, { matches = () => true, every = 5000, read = get } = {}) {
  const [[shownPath, state], setState] = useState([]);
  useEffect(() => {
    if (!path) return undefined;
    const source = Object.assign(find(path), { read });
    const user = { matches, every, show: (next) => setState([path, next]) };
    source.users.add(user);
    user.show(source.state);
    load(source);
    return () => source.users.delete(user);
  }, [path]);
  return shownPath === path ? state : (sources.get(path)?.state ?? {});
}

const clocks = new Set();
setInterval(() => clocks.forEach((call) => call()), 1000);

// Returns the time on the masters, and draws the component again each second.
export function useNow(active = true) {
  const [, draw] = useState(0);
  useEffect(() => {
    if (!active) return undefined;
    const call = () => draw((count) => count + 1);
    clocks.add(call);
    return () => clocks.delete(call);
  }, [active]);
  return now();
}
