// Saves a file that arrives in pieces. A download that fails saves none of them.
import { useEffect, useState } from "preact/hooks";
import { call, sleep } from "./api.js";
import { bytes } from "./format.js";
import { html } from "./ui.js";

const MEMORY_MAX = 256 * 2 ** 20;
const TRIES = 5;

// Returns { headers, data }. Tries again, so that a long download survives the loss of a master.
export async function readPiece(path, signal) {
  for (let tries = 1; ; tries++) {
    try {
      const response = await call(path, { signal, wait: 40000 });
      return { headers: response.headers, data: new Uint8Array(await response.arrayBuffer()) };
    } catch (error) {
      if (signal?.aborted || tries === TRIES || (error.status < 500 && error.status !== 429)) throw error;
      await sleep(1000 * tries);
    }
  }
}

// Returns a stream. A link to the API cannot carry the token, so the page itself must write the file.
async function openFile(name, size) {
  if (size > MEMORY_MAX && window.showSaveFilePicker) return (await showSaveFilePicker({ suggestedName: name })).createWritable();
  const pieces = [];
  let held = 0;
  return new WritableStream({
    write(piece) {
      held += piece.length;
      if (Math.max(size, held) > MEMORY_MAX) throw new Error(`it has more than ${bytes(MEMORY_MAX)}`);
      pieces.push(piece);
    },
    close() {
      const href = URL.createObjectURL(new Blob(pieces.splice(0), { type: "application/octet-stream" }));
      Object.assign(document.createElement("a"), { href, download: name }).click();
      setTimeout(() => URL.revokeObjectURL(href), 60000);
    },
  });
}

// Downloads continue on other pages, so the frame shows them.
const downloads = new Set();
let changed = () => {};
addEventListener("beforeunload", (event) => [...downloads].some(({ error }) => !error) && event.preventDefault());

function remove(entry) {
  entry.stop.abort();
  downloads.delete(entry);
  changed();
}

// read (signal) yields the pieces. size is 0 if it is unknown. command gets the same without a browser.
export async function download({ name, size = 0, read, command }) {
  const entry = { name, size, command, done: 0, stop: new AbortController() };
  let file;
  downloads.add(entry);
  changed();
  try {
    file = (await openFile(name, size)).getWriter();
    for await (const piece of read(entry.stop.signal)) {
      await file.write(piece);
      entry.done += piece.length;
      changed();
    }
    entry.stop.signal.throwIfAborted();
    await file.close();
    remove(entry);
  } catch (error) {
    file?.abort().catch(() => {});
    entry.error = error;
    if (!file && error.name === "AbortError") remove(entry); // the user has chosen no file
    changed();
  }
}

export function Downloads() {
  const [, draw] = useState(0);
  changed = () => draw((count) => count + 1);
  useEffect(() => () => downloads.forEach(remove), []);
  const describe = ({ name, size, done, error, command }) =>
    error
      ? html`<span role="alert">The download of ${name} has failed: ${error.message}. Use <code>${command}</code></span>`
      : html`<span>${name}: ${bytes(done)}${size > 0 && ` of ${bytes(size)}`}</span>`;
  return html`
    <div class="downloads">
      ${[...downloads].map((entry) => html`
        <div class="panel">${describe(entry)}<button onClick=${() => remove(entry)}>${entry.error ? "Close" : "Cancel"}</button></div>`)}
    </div>`;
}
