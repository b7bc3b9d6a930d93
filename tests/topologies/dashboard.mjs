// What a user sees and does in the dashboard. For dashboard_test.sh:
//   node dashboard.mjs CHROMIUM NEXUS JOB TOKEN_OF_A_SUBMITTER
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { Browser } from "./browser.mjs";

const SIZE_MAX = 68000; // bytes that a browser loads
const [chromium, nexus, job, submitter] = process.argv.slice(2);
const tunnel = spawn(nexus, ["dashboard"], { stdio: ["ignore", "pipe", "inherit"] });
process.on("exit", () => tunnel.kill());
setTimeout(() => {
  throw new Error("the test has not ended after five minutes");
}, 300000).unref();
const browser = await Browser.start(chromium);

async function findLink() {
  let text = "";
  for await (const part of tunnel.stdout) {
    text += part;
    const link = /http:\S+(?=\s)/.exec(text);
    if (link) return link[0];
  }
  throw new Error(`nexus dashboard prints no link: ${text}`);
}

async function signIn() {
  const page = await browser.open(await findLink());
  await page.shows("Running jobs");
  assert.doesNotMatch(await page.run(() => location.href), /token/, "the token stays in the address");
  const [size, paint] = await page.run(() => {
    const files = [
      ...performance.getEntriesByType("navigation"),
      ...performance.getEntriesByType("resource").filter((e) => e.name.includes("/assets/")),
    ];
    return [
      files.reduce((sum, file) => sum + file.encodedBodySize, 0),
      performance.getEntriesByName("first-contentful-paint")[0]?.startTime,
    ];
  });
  assert(size > 10000 && size < SIZE_MAX, `the page has ${size} bytes`);
  console.log(`${size} bytes, first paint after ${Math.round(paint)} ms`);
  return page;
}

async function openJobByKeyboard(page) {
  await page.press("2");
  await page.shows("Submitted", "th");
  await page.shows(job, "tr.opens");
  await page.press("j");
  await page.press("Enter");
  await page.shows(job, "h1");
}

async function watchJob(page) {
  await page.until(
    "two running ranks",
    () => document.querySelectorAll("table[aria-label=Ranks] .state.busy").length === 2,
  );
  await page.until(
    "a curve",
    () => document.querySelector(".chart canvas") && Number(document.querySelector(".chart b").textContent) > 0,
  );
  await page.shows("<img src=x onerror=alert(1)>", ".log"); // what the ranks write is text
  const lines = await page.run(() => document.querySelectorAll(".log div").length);
  await page.until("more output", (count) => document.querySelectorAll(".log div").length > count, lines);
}

async function seeUse(page) {
  const chartShows = (title, pattern) =>
    page.until(
      `${pattern} in the chart ${title}`,
      (name, wanted) => {
        const chart = document.querySelector(`.usage [data-metric="${name}"]`);
        return chart?.querySelector("canvas") && new RegExp(wanted).test(chart.textContent);
      },
      title,
      pattern,
    );
  await chartShows("Memory", "MiB.*MiB");
  await page.shows("rank 1", ".usage .controls");
  await page.run(() => (location.hash = "#/workers/w1"));
  await chartShows("GPU busy", "90%");
  await chartShows("GPU temperature", "70 °C");
  await page.run((id) => (location.hash = `#/jobs/${id}`), job);
  await page.shows(job, "h1");
}

// The workers of this test reach each other, so the page gets a missing path in a changed answer.
async function seePaths(page) {
  const TEXT = "<img src=x onerror=alert(2)>";
  await page.click("Paths", ".tabs a");
  await page.shows("direct", "table[aria-label=Paths] .state");
  await page.run((failures) => {
    const real = window.fetch;
    window.fetch = async (address, options) => {
      const response = await real(address, options);
      if (!String(address).endsWith("/api/v1/paths") || !response.ok) return response;
      const answer = await response.json();
      if (answer.paths?.length) Object.assign(answer.paths[0], { kind: "none", down_ms: 16000, failures });
      return new Response(JSON.stringify(answer), { headers: response.headers });
    };
    location.hash = "#/workers";
  }, TEXT);
  await page.shows(TEXT, "table[aria-label=Paths] td");
  await page.shows("missing for 16 s", "table[aria-label=Paths] td");
  await page.run((id) => {
    location.hash = `#/jobs/${id}`;
  }, job);
  await page.shows(job, "h1");
}

// No rank of this test hangs, so the page gets a hang in a changed answer.
async function seeHang(page) {
  const TEXT = "<img src=x onerror=alert(3)> (train.py:7)";
  await page.run((id, stack) => {
    const real = window.fetch;
    window.fetch = async (address, options) => {
      const response = await real(address, options);
      if (!String(address).endsWith(`/jobs/${id}`) || !response.ok) return response;
      const answer = await response.json();
      answer.tasks[1].hang = { found: true, stack };
      return new Response(JSON.stringify(answer), { headers: response.headers });
    };
  }, job, TEXT);
  await page.shows("Rank 1 hangs");
  await page.shows(TEXT, "pre.stack");
}

// An event may show the result before the dialog has its answer. Until then, the page ignores keys.
async function confirm(page, action) {
  await page.click(action, "dialog[open] button");
  await page.until("the end of the dialog", () => !document.querySelector("dialog"));
}

async function stopJob(page) {
  await page.click("Stop", ".title button");
  await page.shows(`Stop ${job}?`, "dialog");
  await confirm(page, "Stop the job");
  await page.shows("stopped", ".title .state");
}

// The job of this test saves no model, so the page gets one in a changed answer. The master then refuses.
async function offerResume(page) {
  const TEXT = "<img src=x onerror=alert(4)>";
  await page.run((id, note) => {
    const real = window.fetch;
    window.fetch = async (address, options) => {
      const response = await real(address, options);
      if (!String(address).endsWith(`/jobs/${id}`) || !response.ok) return response;
      const answer = await response.json();
      Object.assign(answer.models, { note, is_behind: true, models: [{ progress: 32, bytes: 8, saved_ms: 1 }] });
      return new Response(JSON.stringify(answer), { headers: response.headers });
    };
  }, job, TEXT);
  await page.shows(`No newer model: ${TEXT}`, ".why");
  await page.shows(`nexus job resume ${job}`, ".resume code");
  await page.click("Resume", ".resume button");
  await page.click("Start a new job", "dialog[open] button");
  await page.shows("nothing to continue from", "dialog .fault");
  await confirm(page, "Cancel");
  page.faults.splice(page.faults.findIndex((fault) => /404/.test(fault)), 1); // the browser logs the refusal
}

// From the answer to a change until the page shows it.
async function measureDelay(page) {
  await page.press("Escape");
  await page.shows("Submitted", "th");
  const measure = async () => {
    const headers = {
      Authorization: `Bearer ${sessionStorage.getItem("nexus-token")}`,
      "Content-Type": "application/json",
    };
    const body = JSON.stringify({ name: "seen", command: ["true"] });
    const { id } = await (await fetch("/api/v1/jobs", { method: "POST", headers, body })).json();
    const start = performance.now();
    while (!document.querySelector("main").innerText.includes(id) && performance.now() < start + 10000)
      await new Promise(requestAnimationFrame);
    return performance.now() - start;
  };
  let ms = await page.run(measure);
  if (ms >= 5000) ms = await page.run(measure); // after one slow answer, the page pauses four times as long
  assert(ms < 5000, `a new job appears after ${ms} ms`);
  console.log(`a new job appears after ${Math.round(ms)} ms`);
}

async function drainWorker(page) {
  await page.press("3");
  await page.click("Drain", "main td button");
  await page.shows("Take w1 out of service?", "dialog");
  await page.run(() => {
    document.querySelector("dialog input[name=reason]").value = "new disk";
  });
  await confirm(page, "Drain the worker");
  await page.shows("new disk", "main td");
  await page.click("Undrain", "main td button");
  await confirm(page, "Return it");
  await page.until("two active workers", () => document.querySelectorAll("main td .state.good").length === 2);
  await page.shows("No job runs", "main .panel");
}

// nexus dashboard passes new connections to another master.
async function killMaster(page) {
  assert.deepEqual(page.faults, []);
  const master = await page.run(() => document.querySelector("nav footer").innerText.split(",")[0]);
  process.kill(Number(readFileSync(`${process.env.NEXUS_DIR}/${master}/node.lock`, "utf8")), "SIGKILL");
  const input = 'name: later\ncommand: [sleep, "600"]\n';
  const later = execFileSync(nexus, ["job", "submit", "-"], { input, encoding: "utf8" }).trim();
  await page.press("2");
  await page.shows(later, "main td");
  return later;
}

// Every page fits a phone, and has its heading.
async function visitAll(page) {
  await page.resize({ width: 360, height: 740 });
  const addresses = await page.run(() =>
    [...document.querySelectorAll("nav.main a:not(.brand)")].map((a) => [a.hash, a.textContent]),
  );
  for (const [address, title] of [...addresses, [`#/jobs/${job}/specification`, job]]) {
    await page.run((hash) => {
      location.hash = hash;
    }, address);
    await page.shows(title, "main h1");
    const width = await page.run(() => document.documentElement.scrollWidth);
    assert(width <= 360, `${title} is ${width} pixels wide on a phone`);
  }
}

// A new tab gets the token of the others, and signing out is for all.
async function signOut(page) {
  const other = await browser.open(await page.run(() => location.origin));
  await other.shows("Running jobs");
  await other.click("Sign out");
  await page.shows("Or paste an API token", "form");
  await other.run(() => {
    document.querySelector("input[name=token]").value = "wrong";
  });
  await other.click("Sign in", "form button");
  await other.shows("does not know this token", "form");
  return other;
}

// A submitter sees no action that is only for operators, no page that is only for admins, and may not stop
// the jobs of others.
async function signInAsSubmitter(page, running) {
  await page.run((token) => {
    document.querySelector("input[name=token]").value = token;
  }, submitter);
  await page.click("Sign in", "form button");
  await page.until("no page for admins", () => {
    const pages = document.querySelector("nav.main")?.innerText;
    return pages?.includes("API") && !pages.includes("Audit");
  });
  for (const [address, text, place] of [
    ["#/workers", "w1", "main td"],
    ["#/masters", "leader", "main td"],
    [`#/jobs/${running}`, "running", ".title .state"],
  ]) {
    await page.run((hash) => {
      location.hash = hash;
    }, address);
    await page.shows(text, place);
    const buttons = await page.run(() => [...document.querySelectorAll("main button:not(.output *)")].map((e) => e.innerText));
    assert.deepEqual(buttons, [], address);
  }
}

try {
  const page = await signIn();
  await openJobByKeyboard(page);
  await watchJob(page);
  await seePaths(page);
  await seeUse(page);
  await seeHang(page);
  await stopJob(page);
  await offerResume(page);
  await measureDelay(page);
  await drainWorker(page);
  const running = await killMaster(page);
  await visitAll(page);
  const faults = page.faults.filter((fault) => !/net::ERR/.test(fault)); // the browser logs lost connections
  assert.deepEqual(faults, []);
  await signInAsSubmitter(await signOut(page), running);
} finally {
  tunnel.kill();
  await browser.stop();
}
