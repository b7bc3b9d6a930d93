// The output of a job's ranks, which follows; its search and its download.
import { useEffect, useRef, useState } from "preact/hooks";
import { call, sleep, visible } from "./api.js";
import { download, readPiece } from "./download.js";
import { clock, count, plural } from "./format.js";
import { html } from "./ui.js";

const LINES_MAX = 5000; // in the page; older ones go
const WAIT_MS = 20000;

const linesPath = (job, rank) => `/api/v1/jobs/${encodeURIComponent(job)}/lines?rank=${rank}`;

// A line is "RANK.ATTEMPT TIME TEXT".
function parse(line) {
  const [, rank, attempt, time, text] = /^(\d+)\.(\d+) (\S+) ?(.*)$/s.exec(line) ?? [, "", "0", "", line];
  return { rank, attempt, time, text: text.replace(/\x1b\[[0-9;?]*[A-Za-z]/g, "").replace(/^.*\r(?=.)/s, "") };
}
const parseAll = (text) => (text ? text.replace(/\n$/, "").split("\n").map(parse) : []);

function element({ rank, attempt, time, text }) {
  const row = document.createElement("div");
  const from = document.createElement("b");
  const when = document.createElement("time");
  from.textContent = attempt === "0" ? rank : `${rank}.${attempt}`;
  from.title = `Rank ${rank}, run ${attempt}`;
  from.style.setProperty("--hue", (220 + Number(rank) * 137) % 360);
  when.textContent = time === "-" ? "" : clock(Date.parse(time));
  when.title = time;
  row.append(from, when, text);
  return row;
}

// Reads lines until the job has ended. Calls add (lines) and say (why some are missing).
async function follow(job, rank, signal, add, say) {
  let next = "",
    query = "tail=500";
  while (!signal.aborted) {
    await visible();
    try {
      const path = `${linesPath(job, rank)}&wait=${WAIT_MS}&${query}`;
      const response = await call(path, { signal, wait: WAIT_MS });
      const text = await response.text();
      if (text) add(parseAll(text));
      say(response.headers.get("X-Nexus-Missing") ?? "");
      next = response.headers.get("X-Nexus-Next");
      if (!next) return say("");
      query = `next=${encodeURIComponent(next)}`;
      // Each answer shows a progress bar again.
      if (text.includes("\r") && response.headers.get("X-Nexus-More") !== "true") await sleep(1000);
    } catch (error) {
      if (signal.aborted) return;
      say(error.message);
      if (error.status === 404) return;
      await sleep(1000);
    }
  }
}

// Yields the output from its start until now, in whole lines. Calls missing (why) if a part cannot be read.
async function* readAll(job, rank, signal, missing) {
  let next = "";
  do {
    const { headers, data } = await readPiece(`${linesPath(job, rank)}&max=1048576&next=${encodeURIComponent(next)}`, signal);
    signal.throwIfAborted();
    if (headers.get("X-Nexus-Missing")) missing(headers.get("X-Nexus-Missing"));
    yield data;
    next = headers.get("X-Nexus-More") === "true" && headers.get("X-Nexus-Next");
  } while (next);
}

async function search(job, rank, signal, add, say, wanted) {
  let found = 0,
    gap = "";
  say("Searching…");
  await sleep(200); // the user may still be typing
  try {
    for await (const piece of readAll(job, rank, signal, (why) => (gap = why))) {
      const lines = parseAll(new TextDecoder().decode(piece)).filter(({ text }) => text.toLowerCase().includes(wanted));
      found += lines.length;
      add(lines);
    }
  } catch (error) {
    gap = error.message;
  }
  if (signal.aborted) return;
  say(`Found ${plural(found, "line")}${found > LINES_MAX ? `; these are the last ${count(LINES_MAX)}` : ""}.${gap && ` The search is incomplete: ${gap}`}`);
}

function save(job, rank) {
  const fail = (why) => {
    throw new Error(why);
  };
  const name = rank < 0 ? `${job}.log` : `${job}.${rank}.log`;
  download({ name, read: (signal) => readAll(job, rank, signal, fail), command: `nexus job logs ${job}` });
}

export function Log({ job, ranks }) {
  const box = useRef();
  const [rank, setRank] = useState(-1);
  const [wanted, setWanted] = useState("");
  const [note, setNote] = useState("");
  const [follows, setFollows] = useState(true);
  const sticks = useRef(true);
  const stick = () => {
    box.current.scrollTop = box.current.scrollHeight;
  };
  useEffect(() => {
    const stop = new AbortController();
    box.current.replaceChildren();
    setNote("");
    (wanted ? search : follow)(
      job,
      rank,
      stop.signal,
      (lines) => {
        const list = box.current;
        list.append(...lines.slice(-LINES_MAX).map(element));
        while (list.childElementCount > LINES_MAX) list.firstChild.remove();
        if (sticks.current) stick();
      },
      setNote,
      wanted,
    );
    return () => stop.abort();
  }, [job, rank, wanted]);
  function scrolled(event) {
    const { scrollTop, clientHeight, scrollHeight } = event.target;
    sticks.current = scrollTop + clientHeight > scrollHeight - 20;
    setFollows(sticks.current);
  }
  return html`
    <section class="panel output">
      <header>
        <h2>Output</h2>
        <input type="search" placeholder="Search" aria-label="Search the output" onInput=${(event) => setWanted(event.target.value.toLowerCase())} />
        ${
          ranks.length > 1 &&
          html`
          <label class="plain">
            <select aria-label="Rank" onChange=${(event) => setRank(Number(event.target.value))}>
              <option value="-1">All ranks</option>
              ${ranks.map((i) => html`<option value=${i}>Rank ${i}</option>`)}
            </select>
          </label>`
        }
        ${!follows && html`<button onClick=${stick}>Follow</button>`}
        <button onClick=${() => save(job, rank)}>Download the log</button>
      </header>
      <div class="log" ref=${box} onScroll=${scrolled} tabindex="0" role="log" aria-label="Output"></div>
      ${note && html`<footer class="note">${note}</footer>`}
    </section>`;
}
