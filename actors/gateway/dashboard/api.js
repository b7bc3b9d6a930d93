// Calls the API with the user's token, and follows the cluster's events.

import { getToken, rejectToken } from "./session.js";

const WAIT_MS = 25000;
let clockDifference = 0;

class ApiError extends Error {
  constructor(status, problem) {
    super(problem.detail || `the master answered with status ${status}`);
    this.status = status;
    this.errors = problem.errors ?? [];
  }
}

// Returns the response. Throws a TypeError if the master does not answer.
export async function send(path, { method = "GET", body, headers, wait = 0, signal } = {}) {
  const timeout = AbortSignal.timeout(wait + 20000);
  const response = await fetch(path, {
    method,
    body,
    headers: { Authorization: `Bearer ${getToken()}`, ...headers },
    signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
    cache: "no-store",
  });
  const date = Date.parse(response.headers.get("Date"));
  if (date) clockDifference = Math.abs(date - Date.now()) < 2500 ? 0 : date - Date.now();
  return response;
}

// The same, but an answer that is an error is thrown.
export async function call(path, options) {
  const token = getToken();
  const response = await send(path, options);
  if (response.ok) return response;
  const problem = await response.json().catch(() => ({}));
  if (response.status === 401 && token === getToken()) rejectToken(problem.detail);
  throw new ApiError(response.status, problem);
}

export const get = async (path, options) => (await call(path, options)).json();

export async function post(path, value = {}) {
  const headers = { "Content-Type": "application/json", "Idempotency-Key": crypto.randomUUID() };
  return (await call(path, { method: "POST", body: JSON.stringify(value), headers })).json();
}

// The time on the masters, in ms.
export const now = () => Date.now() + clockDifference;
export const sleep = (ms) => new Promise((done) => setTimeout(done, ms));
export const visible = () =>
  document.hidden
    ? new Promise((done) => document.addEventListener("visibilitychange", done, { once: true }))
    : undefined;

// ---- events -------------------------------------------------------------------------------------

const listeners = new Set();
let connected = true;

// Calls back with each list of new events, and with [] when the connection was lost or has returned.
export function onEvents(call) {
  listeners.add(call);
  return () => listeners.delete(call);
}
export const isConnected = () => connected;

function tell(events) {
  for (const call of [...listeners]) call(events);
}

function setConnected(value) {
  if (connected === value) return;
  connected = value;
  tell([]);
}

// Runs as long as the page does. A hidden tab does not ask: browsers allow six connections for all tabs together.
export async function followEvents() {
  let next;
  for (;;) {
    await visible();
    if (!getToken()) {
      await sleep(200);
      continue;
    }
    try {
      const query = next === undefined ? "tail=1" : `after=${next}&wait=${WAIT_MS}&limit=1000`;
      const list = await get(`/api/v1/events?${query}`, { wait: WAIT_MS });
      setConnected(true);
      next = list.next;
      if (list.events.length) tell(list.events);
    } catch (error) {
      if (error.status === 410) next = undefined;
      else if (error.name !== "TimeoutError") setConnected(!!error.status && error.status !== 503);
      await sleep(1000);
    }
  }
}
