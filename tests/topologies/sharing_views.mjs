// Owners, free resources, demand, protection, images, and a drain that lets jobs finish. For sharing_views_test.sh:
//   node sharing_views.mjs CHROMIUM NEXUS
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { Browser } from "./browser.mjs";

const [chromium, nexus] = process.argv.slice(2);
const ask = (...words) => JSON.parse(execFileSync(nexus, [...words, "--json"]));
const tunnel = spawn(nexus, ["dashboard"], { stdio: ["ignore", "pipe", "inherit"] });
process.on("exit", () => tunnel.kill());
let link;
for await (const line of createInterface(tunnel.stdout)) if ((link = /http:\S+/.exec(line)?.[0])) break;

const fill = (page, name, text) => page.run((n, t) => (document.querySelector(`dialog [name=${n}]`).value = t), name, text);

async function drain(page, deadline) {
  await page.click("Drain", "main td button");
  await page.shows("1 rank and 0 aggregators move", "dialog[open]");
  await page.click("Let its jobs finish", "dialog label");
  await page.shows("1 rank and 0 aggregators stay", "dialog");
  await fill(page, "reason", "new disk");
  await fill(page, "deadline", deadline);
  await page.click("Drain the worker", "dialog button");
}

// Protection depends on the machine, and a digest on a registry, so the page gets them in changed answers.
async function seeProtection(page) {
  const TEXT = "<img src=x>";
  await page.run((gaps) => {
    const real = window.fetch;
    window.fetch = async (address, options) => {
      const response = await real(address, options);
      if (!/v1\/(workers|jobs\/[^/]*)$/.test(address) || !response.ok) return response;
      const answer = await response.json();
      if (answer.job) answer.job.image_digest = "sha256:abc";
      else answer.workers[0].worker.protection = { sandbox: "landlock", isolated: true, paused: true, gaps };
      return new Response(JSON.stringify(answer), { headers: response.headers });
    };
  }, TEXT);
  await page.hasRow("Workers", { Protection: "landlock isolated, gaps, paused", Why: TEXT });
  const { id } = ask("job", "submit", "hold.yaml", "--after", "hold-1", "--image", "localhost/a:1", "--workers", "w1");
  assert.match(String(execFileSync(nexus, ["job", "show", id])), /^Image +localhost\/a:1$/m);
  await page.run((job) => (location.hash = `#/jobs/${job}`), id);
  for (const text of ["localhost/a:1", "sha256:abc", "w1"]) await page.shows(text, ".facts dd");
  ask("job", "stop", id);
  await page.click("Workers", "nav a");
}

const browser = await Browser.start(chromium);
try {
  const page = await browser.open(link);
  await page.click("Jobs", "nav a");
  await page.hasRow("Jobs", { Job: "hold-1", Phase: "running", Owner: "ann" });
  await page.hasRow("Jobs", { Job: "hold-2-array", Phase: "queued", Owner: "admin" });
  const demand = { Jobs: 3, Ranks: 12, Together: 4, "Each rank": "8 cores, 2.0 GiB, 1 GPU", Needs: "label disk=ssd, GPU model A100 or H100" };
  await page.click("Queued", ".tabs a");
  await page.hasRow("Waiting for workers", demand);
  await page.click("Workers", "nav a");
  await page.hasRow("Workers", { Worker: "w1", Free: "1.5 cores, [0-9.]+ [MGT]iB" });
  await page.hasRow("Waiting for workers", demand);
  ask("job", "stop", "hold-2-array");
  await page.until("no demand", () => !document.body.innerText.includes("Waiting for workers"));

  await seeProtection(page);

  await drain(page, "");
  await page.hasRow("Workers", { State: "draining", Ranks: 1, Free: "–", Why: "new disk; jobs may finish" });
  await page.click("Undrain", "main td button");
  await page.click("Return it", "dialog button");
  await page.hasRow("Workers", { State: "active" });
  assert.deepEqual(page.faults, []);

  await drain(page, "soon");
  await page.shows("deadline", "dialog .fault");
  await fill(page, "deadline", "2h");
  await page.click("Drain the worker", "dialog button");
  await page.hasRow("Workers", { State: "draining", Ranks: 1, Why: "new disk; jobs may finish until .+" });
  const hours = (ask("worker", "show", "w1").worker.drain_wait.deadline_ms - Date.now()) / 3600000;
  assert.equal(Math.round(hours), 2);
  const { job, tasks } = ask("job", "show", "hold-1");
  assert.deepEqual([job.phase, tasks[0].attempt], ["running", 0]);
} finally {
  tunnel.kill();
  await browser.stop();
}
