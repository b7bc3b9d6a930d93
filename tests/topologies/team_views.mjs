// A worker, arrays, users, comparisons, searches and downloads. For team_views_test.sh:
//   node team_views.mjs CHROMIUM NEXUS FOLDER_FOR_DOWNLOADS
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { existsSync, readFileSync, statSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Browser } from "./browser.mjs";

const TEXT = "<img src=x>";
const [chromium, nexus, folder] = process.argv.slice(2);
const tunnel = spawn(nexus, ["dashboard"], { stdio: ["ignore", "pipe", "inherit"] });
process.on("exit", () => tunnel.kill());
let link;
for await (const line of createInterface(tunnel.stdout)) if ((link = /http:\S+/.exec(line)?.[0])) break;
const browser = await Browser.start(chromium);
const page = await browser.open(link);

const sequence = (length) => Array.from({ length }, (_, i) => `${i + 1}\n`).join("");
const hasTexts = (place, texts) =>
  page.until(`${texts} in ${place}`, (p, t) => [...document.querySelectorAll(p)].map((e) => e.textContent).join() === t, place, texts);
const hasJobs = (ids) => hasTexts("[aria-label=Jobs] td.name", ids);
const type = (place, text) =>
  page.until(place, (p, value) => Object.assign(document.querySelector(p) ?? {}, { value }).dispatchEvent?.(new Event("input")), place, text);

async function fitsPhone() {
  await page.resize({ width: 360, height: 740 });
  await page.until("a narrow page", () => document.documentElement.scrollWidth <= 360);
  await page.resize({ width: 1280, height: 800 });
}

// Chromium renames a complete file, and may reserve the name with an empty one.
async function readDownload(name) {
  for (const end = Date.now() + 60000; !statSync(`${folder}/${name}`, { throwIfNoEntry: false })?.size; await sleep(20))
    assert(Date.now() < end, `${name} has not arrived`);
  return readFileSync(`${folder}/${name}`, "utf8");
}

// Runs in the page. Adds GPUs, labels and curves to the answers, and with window.broken, failures.
function changeAnswers(text) {
  const real = window.fetch;
  const curve = (name, values, every) => values.map((value, i) => ({ name, step: i * every, value, time_ms: 0 }));
  const points = [curve("loss", [8, 2], 3), [...curve("loss", [16, 0, 3], 2), ...curve("reward", [-1, 0], 2)]];
  window.fetch = async (address, options) => {
    if (/\/metrics/.test(address)) return Response.json({ points: points[/write-1/.test(address) ? 0 : 1] });
    if (window.broken && /chunks/.test(address) && window.broken++ === 3) return Response.json({ detail: "no chunk" }, { status: 404 });
    if (window.broken && /lines.*next=./.test(address)) return new Response("", { headers: { "X-Nexus-Missing": "w1 is away" } });
    const response = await real(address, options);
    if (!/workers\/w1$/.test(address) || !response.ok) return response;
    const answer = await response.json();
    Object.assign(answer.worker, { labels: { disk: text }, gpus: [{ index: 0, name: "A100", memory: 2 ** 35, fault: text }] });
    return Response.json(answer);
  };
}

async function seeWorkerAndUsers() {
  await page.click("Workers", "nav a");
  await page.click("w1", "[aria-label=Workers] a");
  for (const text of [`disk=${TEXT}`, "hold-2", "all users"]) await page.shows(text, ".facts dd");
  for (const text of [/^Runs images\s*(yes|no)/, /^Shares\s*none/, /^job exec\s*permitted/])
    await page.until(text, (wanted) => [...document.querySelectorAll(".facts div")].some((e) => RegExp(wanted).test(e.textContent)), text.source);
  await page.shows("ranks of jobs", ".usage .controls");
  await page.hasRow("GPUs", { Model: "A100", Memory: "32 GiB", Fault: TEXT });
  await page.hasRow("Events", { What: "w1" });
  await fitsPhone();
  await page.click("Users", "nav a");
  await page.hasRow("Users", { User: "ann", Running: 1, Cores: "0.5 of 4" });
  await fitsPhone();
  await page.click("ann", "td a");
  await hasJobs("hold-2");
}

async function seeArray() {
  await page.click("Jobs", "nav a");
  await hasJobs("hold-3-array,hold-2,write-1");
  await page.hasRow("Jobs", { Job: "hold-3-array", Why: "2,000 queued" });
  await fitsPhone();
  await type("[aria-label=Owner]", "admin");
  await hasJobs("hold-3-array,write-1");
  await type(".search", "hold-1");
  await hasJobs("hold-3-array");
  await type(".search", "hold-10");
  await hasJobs("hold-10,hold-3-array");
  await page.click("hold-3-array", "td a");
  await page.hasRow("Jobs", { Job: "hold-2002", Index: 1999 });
  await page.click("Older");
  await page.hasRow("Jobs", { Index: 1899 });
  await fitsPhone();
}

async function compare() {
  await page.click("Jobs", "nav a");
  await page.hasRow("Jobs", { Job: "write-1", Phase: "succeeded" });
  for (const id of ["write-1", "hold-2"]) await page.click("", `[aria-label="Compare ${id}"]`);
  await page.click("Compare 2");
  await hasTexts("[data-metric=loss] b", "2,3");
  await hasTexts("[data-metric=reward] b", "–,0");
  await hasTexts(".legend .state", "succeeded,running");
  await page.hasRow("Differences", { Setting: "command", "hold-2": "sleep 600" });
  await page.hasRow("Differences", { Setting: "resources.cpu", "write-1": 1, "hold-2": 0.5 });
  assert(!(await page.run(() => document.querySelector(".differences").innerText.includes("stop.signal"))));
  await hasTexts(".chart .axis", "step,step");
  await page.run(() => Object.assign(document.querySelector(".controls select"), { value: "time" }).dispatchEvent(new Event("change")));
  await hasTexts(".chart .axis", "time since the start,time since the start");
  await hasTexts("[data-metric=loss] b", "2,3");
  await page.click("Logarithmic", "label");
  await fitsPhone();
  await type("[type=range]", 0.5);
  await hasTexts("[data-metric=loss] b", "4,4");
}

async function searchAndDownload() {
  await page.click("write-1", ".legend a");
  await page.shows("50000", ".log");
  await type(".output input", "neeDLE");
  await page.shows("Found 1 line.", ".note");
  await page.shows(`${TEXT} Needle`, ".log");
  await page.click("Outputs", ".tabs a");
  await page.hasRow("Outputs", { File: `out/1${TEXT}`, Size: "0 B" });

  await page.run(() => (window.broken = 1));
  await page.click("Download", ".outputs button");
  await page.shows("0.txt has failed: no chunk", ".downloads");
  await page.click("Download", ".output button");
  await page.shows("write-1.log has failed: w1 is away", ".downloads");
  assert(!existsSync(`${folder}/0.txt`) && !existsSync(`${folder}/write-1.log`));
  await fitsPhone();

  await page.run(() => (window.broken = 0));
  await page.click("Download", ".outputs button");
  assert((await readDownload("0.txt")) === sequence(200000), "the file differs");
  await page.click("Download", ".output button");
  const log = (await readDownload("write-1.log")).replace(/^\S+ \S+ /gm, "");
  assert(log.includes(`${TEXT} Needle\n${sequence(50000)}`), "the log differs");

  await page.click("Models", ".tabs a");
  await page.hasRow("Models", { Progress: 7, Loss: 0.5, Size: "2.9 MiB" });
  await fitsPhone();
  await page.click("Tensors", "td button");
  const model = await readDownload("write-1-7.safetensors");
  assert(model.replace(/^.*\]\}\} */s, "") === "abc".repeat(1000000), "the model differs");
  await page.shows("at progress 7", ".facts");
  await page.click("Download the model", ".facts button");
  await readDownload("write-1-7.tar");
  execFileSync("tar", ["-xf", "write-1-7.tar"], { cwd: folder });
  assert((await readDownload("write-1-7/model.safetensors")) === model, "the model in the archive differs");
  assert((await readDownload("write-1-7/vocab.txt")) === "bcab", "the small file differs");
}

async function seePurge() {
  execFileSync(nexus, ["job", "purge", "write-1"]);
  await page.shows("This job was purged", ".why");
  await page.click("Jobs", "nav a");
  await page.hasRow("Jobs", { Job: "write-1", Why: "purged" });
}

// The masters know the peak of a running rank late. Here they never do.
async function lookInside() {
  await page.run(() => {
    const real = window.fetch;
    window.fetch = async (address, options) => {
      const response = await real(address, options);
      if (!/jobs\/hold-2$/.test(address) || !response.ok) return response;
      const answer = await response.json();
      answer.tasks[0].runs[0].memory_peak = 1;
      answer.job.trained = { progress: 106 };
      answer.models.models = [{ progress: 32, bytes: 8, saved_ms: 1 }];
      return Response.json(answer);
    };
    location.hash = "#/jobs/hold-2";
  });
  await page.shows("nexus job exec hold-2", ".inside");
  await page.click("Read the stacks");
  await page.shows("sleep 600", ".inside .stack");
  await page.hasRow("Ranks", { "Peak memory": "[0-9.]+ [KM]iB" });
  await page.shows("at progress 32 of 106 trained", ".facts");
  await page.click("Save a fresh model", ".facts button");
  await page.shows("Waiting for a fresh model", ".facts button");
  await fitsPhone();
}

try {
  await browser.send("Browser.setDownloadBehavior", { behavior: "allow", downloadPath: folder });
  await page.shows("Running jobs");
  await page.run(changeAnswers, TEXT);
  await seeWorkerAndUsers();
  await seeArray();
  await compare();
  await searchAndDownload();
  await seePurge();
  await lookInside();
  assert.deepEqual(page.faults.filter((fault) => !/status of 50[34]/.test(fault)), []); // the page repeats these requests
} finally {
  tunnel.kill();
  await browser.stop();
}
