// The page of an elastic job. For elastic_views_test.sh:
//   node elastic_views.mjs CHROMIUM NEXUS JOB
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { Browser } from "./browser.mjs";

const [chromium, nexus, job] = process.argv.slice(2);
const tunnel = spawn(nexus, ["dashboard"], { stdio: ["ignore", "pipe", "inherit"] });
process.on("exit", () => tunnel.kill());
let link;
for await (const line of createInterface(tunnel.stdout)) if ((link = /http:\S+/.exec(line)?.[0])) break;

const browser = await Browser.start(chromium);
try {
  const page = await browser.open(link);
  await page.shows("2 to 200 ranks", ".card");
  await page.click(job, ".card");
  await page.shows("2 (min 2, max 200)", ".facts");
  await page.shows("50.0 %", '[aria-label="Shares of the ranks"]');
  await page.shows("2 running, 198 vacant");
  await page.shows("2 machines do ", ".throughput");
  await page.shows(" min left (until ", ".throughput");
  await page.shows("Steps a second", '.chart[data-metric="Steps a second"]');
  const count = (place) => page.run((p) => document.querySelectorAll(p).length, place);
  assert.equal(await count('table[aria-label="Ranks"] tbody tr'), 3);
  assert.equal(await count('select[aria-label="Rank"] option'), 4);
  await page.click("Events", ".tabs a");
  await page.shows("left", '[aria-label="Events of the job"] .state');
  assert.deepEqual(page.faults, []);
} finally {
  tunnel.kill();
  await browser.stop();
}
