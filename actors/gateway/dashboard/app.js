// The page: its views, their addresses, the keyboard, and signing in.
import { render } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { followEvents, isConnected, onEvents } from "./api.js";
import { JobArray } from "./array.js";
import { Audit } from "./audit.js";
import { may, useCaller } from "./caller.js";
import { Compare } from "./compare.js";
import { Downloads } from "./download.js";
import { Events } from "./events.js";
import { Explorer } from "./explorer.js";
import { Job } from "./job.js";
import { Jobs, JobsOfUser } from "./jobs.js";
import { useResource } from "./live.js";
import { Masters } from "./masters.js";
import { Overview } from "./overview.js";
import { getToken, onSession, signIn, signOut, takeToken, tokenLink } from "./session.js";
import { Sites } from "./sites.js";
import { Fault, html } from "./ui.js";
import { Users } from "./users.js";
import { Worker } from "./worker.js";
import { Workers } from "./workers.js";

function showJobs([id, part], choice) {
  if (!id) return html`<${Jobs} group=${choice} />`;
  if (id.includes(",")) return html`<${Compare} key=${id} list=${id} />`;
  if (id.endsWith("-array")) return html`<${JobArray} key=${id} id=${id} group=${choice} />`;
  return html`<${Job} key=${id} id=${id} part=${part} />`;
}

// The address is #/NAME/ARGUMENT/PART?CHOICE.
const VIEWS = [
  { name: "", title: "Overview", show: () => html`<${Overview} />` },
  { name: "jobs", title: "Jobs", show: showJobs },
  { name: "workers", title: "Workers", show: ([name]) => (name ? html`<${Worker} key=${name} name=${name} />` : html`<${Workers} />`) },
  { name: "masters", title: "Masters", show: () => html`<${Masters} />` },
  { name: "sites", title: "Sites", show: ([site]) => html`<${Sites} chosen=${site} />` },
  { name: "events", title: "Events", show: (_, choice) => html`<${Events} topic=${choice} />` },
  { name: "users", title: "Users", show: ([name], choice) => (name ? html`<${JobsOfUser} owner=${name} group=${choice} />` : html`<${Users} />`) },
  { name: "audit", title: "Audit", needs: "readAudit", show: (_, choice) => html`<${Audit} result=${choice} />` },
  { name: "api", title: "API", show: ([operation]) => html`<${Explorer} chosen=${operation} />` },
];

function readAddress() {
  const [path, choice] = location.hash.replace(/^#\/?/, "").split("?");
  const [name, ...rest] = path.split("/").map(decodeURIComponent);
  return { view: VIEWS.find((view) => view.name === name) ?? VIEWS[0], rest, choice: choice || undefined };
}

// ---- the keyboard -----------------------------------------------------------------------------------

const KEYS = [
  ["/", "Find"],
  ["j  k", "Next or previous row"],
  ["Enter", "Open it"],
  ["Esc", "Back, or close"],
  ["1  2  …", "Go to a page"],
  ["?", "This list"],
];

const pages = () => [...document.querySelectorAll("nav.main a:not(.brand)")];
const rows = () => [...document.querySelectorAll("main tr.opens a, main .troubles a, main .cards a")];

function move(by) {
  const list = rows();
  const at = list.indexOf(document.activeElement);
  list[Math.min(list.length - 1, Math.max(0, at < 0 ? 0 : at + by))]?.focus();
}

function escape() {
  const typing = document.activeElement.matches("input, select, textarea");
  const parts = location.hash.split("/");
  if (typing) document.activeElement.blur();
  else if (parts.length > 2) location.hash = parts.slice(0, 2).join("/");
}

function press(event, setHelp) {
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return;
  const typing = event.target.matches("input, select, textarea");
  const actions = {
    Escape: escape,
    ...(!typing && {
      "/": () => document.querySelector("input[type=search]")?.focus() ?? (location.hash = "#/jobs"),
      "?": () => setHelp(true),
      j: () => move(1),
      k: () => move(-1),
      ...Object.fromEntries(pages().map((link, i) => [i + 1, () => link.click()])),
    }),
  };
  if (!actions[event.key]) return;
  event.preventDefault();
  actions[event.key]();
}

function Help({ close }) {
  const dialog = useRef();
  useEffect(() => dialog.current.showModal(), []);
  return html`
    <dialog ref=${dialog} onClose=${close} onClick=${close}>
      <h2>Keyboard</h2>
      <dl class="keys">${KEYS.map(([key, text]) => html`<dt><kbd>${key}</kbd></dt><dd>${text}</dd>`)}</dl>
      <footer><a href="/assets/licenses.txt">Licences</a><button autofocus onClick=${close}>Close</button></footer>
    </dialog>`;
}

// ---- signing in --------------------------------------------------------------------------------------

function SignIn({ reason }) {
  function submit(event) {
    event.preventDefault();
    signIn(new FormData(event.target).get("token").trim());
  }
  return html`
    <form class="signin" onSubmit=${submit}>
      <h1>Nexus</h1>
      <p>This command prints a link that signs you in:</p>
      <pre>nexus dashboard</pre>
      <label>Or paste an API token <input name="token" type="password" autocomplete="off" required autofocus /></label>
      <${Fault} error=${reason && { message: reason }} />
      <button class="first">Sign in</button>
      ${location.protocol === "https:" && html`<button type="button" onClick=${() => signIn("certificate")}>Use my client certificate</button>`}
    </form>`;
}

// ---- the frame -----------------------------------------------------------------------------------------

// "nexus dashboard" connects to any master that answers; a page that came from a master has only that one.
function Lost({ masters }) {
  const tunnel = location.protocol === "http:";
  const others = tunnel ? [] : masters.filter((master) => master.api && !master.api.startsWith(location.origin));
  return html`
    <div class="lost" role="alert">
      ${tunnel ? "No master answers, or nexus dashboard has ended" : "This master does not answer"}; the page shows what was last known.
      ${others.length > 0 && html` Open another one: ${others.map((master) => html`<a href=${tokenLink(master.api)}>${master.name}</a> `)}`}
    </div>`;
}

function Frame() {
  const [{ view, rest, choice }, setAddress] = useState(readAddress);
  const [help, setHelp] = useState(false);
  const [, draw] = useState(0);
  const { data: status } = useResource("/api/v1/cluster/status", { every: 5000 });
  const caller = useCaller();
  const views = VIEWS.filter(({ needs }) => !needs || !caller || may(caller, needs));
  // useEffect would listen only after the first paint, and miss a click that comes before.
  useLayoutEffect(() => {
    const changed = ({ oldURL, newURL }) => {
      const subject = (url) => url.split("/", 6).join("/").split("?")[0]; // https://HOST/#/NAME/ARGUMENT
      setAddress(readAddress());
      if (subject(oldURL) !== subject(newURL)) scrollTo(0, 0);
    };
    const pressed = (event) => press(event, setHelp);
    addEventListener("hashchange", changed);
    addEventListener("keydown", pressed);
    const stop = onEvents((events) => !events.length && draw((count) => count + 1));
    return () => {
      removeEventListener("hashchange", changed);
      removeEventListener("keydown", pressed);
      stop();
    };
  }, []);
  document.title = `${rest[0] ?? view.title} · Nexus`;
  return html`
    <nav class="main" aria-label="Pages">
      <a class="brand" href="#/">Nexus</a>
      ${views.map((each) => html`<a href=${`#/${each.name}`} aria-current=${each === view ? "page" : undefined}>${each.title}</a>`)}
      <footer>
        <span>${status ? `${status.answered_by}, version ${status.version}` : ""}</span>
        <button onClick=${() => setHelp(true)} aria-label="Keyboard">?</button>
        <button onClick=${signOut}>Sign out</button>
      </footer>
    </nav>
    <main>
      ${!isConnected() && html`<${Lost} masters=${status?.masters ?? []} />`}
      ${view.show(rest, choice)}
    </main>
    <${Downloads} />
    ${help && html`<${Help} close=${() => setHelp(false)} />`}`;
}

const root = document.getElementById("app");
root.replaceChildren();

function draw(reason) {
  const token = getToken();
  render(token ? html`<${Frame} key=${token} />` : html`<${SignIn} reason=${reason} />`, root);
}

onSession(draw);
addEventListener("hashchange", takeToken);
draw();
takeToken();
followEvents();
