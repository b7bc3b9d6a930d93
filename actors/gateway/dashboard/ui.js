// What the views have in common: states, tables, dialogs.
import { h } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import htm from "htm";
import { isConnected } from "./api.js";
import { ago, count, date, duration, words } from "./format.js";
import { useNow } from "./live.js";

export const html = htm.bind(h);

const TONES = {
  good: ["succeeded", "active", "ready", "leader", "joined", "returned", "alive", "gpu_recovered", "healthy"],
  busy: ["running"],
  warn: [
    "queued",
    "restarting",
    "recovering",
    "draining",
    "unreachable",
    "assigned",
    "preparing",
    "waiting",
    "stopping",
    "suspended",
    "marked",
    "candidate",
    "pre-candidate",
    "rotation_waits",
    "unexplained_traffic",
    "guessing",
    "new_place",
    "worse_path",
    "flapping",
  ],
  bad: ["failed", "timed_out", "lost", "refused", "removed", "unknown", "denied", "gpu_failed", "disk_low"],
};
const toneOf = (state) => Object.keys(TONES).find((tone) => TONES[tone].includes(state)) ?? "calm";

// The API calls a stopped job "cancelled", and its ranks "stopped".
export const State = ({ is, tone }) =>
  html`<span class=${`state ${tone ?? toneOf(is)}`}>${is === "cancelled" ? "stopped" : words(is)}</span>`;

export function Ago({ at }) {
  const now = useNow();
  return at ? html`<time title=${date(at)}>${ago(now - at)}</time>` : "–";
}

// The time between two moments; to is 0 if it has not ended.
export function Duration({ from, to }) {
  const now = useNow(!to);
  return from ? duration((to || now) - from) : "–";
}

export const Fault = ({ error, what }) =>
  error && isConnected()
    ? html`<div class="fault" role="alert">
        ${what ? `${what}: ` : ""}${error.message}
        ${error.errors?.length > 1 && html`<ul>${error.errors.map((e) => html`<li>${e.path && html`<code>${e.path}</code> `}${e.message}</li>`)}</ul>`}
      </div>`
    : null;

export const Empty = ({ children }) => html`<div class="empty">${children}</div>`;

export const Section = ({ title, more, children, class: name = "" }) => html`
  <section class=${`panel ${name}`}>
    <header><h2>${title}</h2>${more}</header>
    ${children}
  </section>`;

// ---- a table that draws only visible rows -------------------------------------------------------

const ROW = 33; // pixels, as style.css says
const ALL_MAX = 150; // shorter tables are drawn whole
const BEYOND = 12; // rows above and below the visible ones

function useWindow(length, box) {
  const [[from, to], setRange] = useState([0, 60]);
  useLayoutEffect(() => {
    const scroller = box.current;
    if (length <= ALL_MAX || !scroller) return undefined;
    const update = () => {
      const first = Math.max(0, Math.floor(scroller.scrollTop / ROW) - BEYOND);
      const last = first + Math.ceil(scroller.clientHeight / ROW) + 2 * BEYOND;
      setRange((old) => (old[0] === first && old[1] === last ? old : [first, last]));
    };
    update();
    scroller.addEventListener("scroll", update, { passive: true });
    return () => scroller.removeEventListener("scroll", update);
  }, [length > ALL_MAX]);
  return length <= ALL_MAX ? [0, length] : [Math.min(from, length), Math.min(to, length)];
}

const filler = (rows, columns) =>
  rows > 0 &&
  html`<tr class="filler" aria-hidden="true"><td colspan=${columns} style=${{ height: `${rows * ROW}px` }}></td></tr>`;

// columns: [{ title, show (row), class }]. link (row) is the address that a row opens.
export function Table({ label, columns, rows, id, link, empty = "None", tall }) {
  const box = useRef();
  const [from, to] = useWindow(rows?.length ?? 0, box);
  if (!rows) return html`<${Empty}>Loading…<//>`;
  if (!rows.length) return html`<${Empty}>${empty}<//>`;
  return html`
    <div class=${`table ${tall ? "tall" : ""}`} ref=${box} tabindex=${rows.length > ALL_MAX ? 0 : undefined}>
      <table aria-label=${label} aria-rowcount=${rows.length}>
        <thead><tr>${columns.map((c) => html`<th scope="col" class=${c.class}>${c.title}</th>`)}</tr></thead>
        <tbody>
          ${filler(from, columns.length)}
          ${rows.slice(from, to).map(
            (row) => html`
            <tr key=${id(row)} class=${link ? "opens" : ""} onClick=${link && ((event) => open(event, link(row)))}>
              ${columns.map(
                (c, i) => html`
                <td class=${c.class}>${link && i === 0 ? html`<a href=${link(row)}>${c.show(row)}</a>` : c.show(row)}</td>`,
              )}
            </tr>`,
          )}
          ${filler(rows.length - to, columns.length)}
        </tbody>
      </table>
    </div>`;
}

function open(event, address) {
  if (event.target.closest("a, button, label") || String(getSelection())) return;
  location.hash = address;
}

export const Cut = ({ children }) =>
  html`<span class="cut" title=${typeof children === "string" ? children : undefined}>${children}</span>`;

// ---- dialogs ----------------------------------------------------------------------------------------

// Asks before something is done. act is called with the form's data; its errors are shown.
function Ask({ title, children, action, keep = "Cancel", act, close, calm }) {
  const dialog = useRef();
  const [state, setState] = useState({});
  useEffect(() => dialog.current.showModal(), []);
  async function submit(event) {
    event.preventDefault();
    setState({ busy: true });
    try {
      await act(new FormData(event.target));
      close();
    } catch (error) {
      setState({ error });
    }
  }
  return html`
    <dialog ref=${dialog} onClose=${close} onClick=${(event) => event.target === dialog.current && close()}>
      <form onSubmit=${submit}>
        <h2>${title}</h2>
        ${typeof children === "function" ? children(state.error) : children}
        <${Fault} error=${state.error} />
        <footer>
          <button type="button" onClick=${close}>${keep}</button>
          <button class=${calm ? "first" : "danger"} disabled=${state.busy}>${action}</button>
        </footer>
      </form>
    </dialog>`;
}

// A button that opens a dialog.
export function AskButton({ label, ...dialog }) {
  const [asks, setAsks] = useState(false);
  return html`<button onClick=${() => setAsks(true)}>${label}</button>
    ${asks && html`<${Ask} ...${dialog} close=${() => setAsks(false)} />`}`;
}

export const Tabs = ({ items, chosen, address, label }) => html`
  <nav class="tabs" aria-label=${label}>
    ${items.map(
      ([name, title, amount]) => html`
      <a href=${address(name)} aria-current=${name === chosen ? "page" : undefined}>
        ${title}${amount !== undefined && html` <small>${count(amount)}</small>`}
      </a>`,
    )}
  </nav>`;

export const Facts = ({ items }) => html`
  <dl class="facts">${items.filter(Boolean).map(([name, value]) => html`<div><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>`;
