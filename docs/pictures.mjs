// Makes the pictures of the dashboard for the documentation, from a running cluster:
//   nexus dashboard >link & node docs/pictures.mjs $(command -v chromium) "$(grep -o 'http://.*' link)" JOB
import { writeFileSync } from "node:fs";
import { Browser } from "../tests/topologies/browser.mjs";

const [chromium, link, job] = process.argv.slice(2);
const WIDE = { width: 1280, height: 800, scale: 1.5 };
const PICTURES = [
  ["dashboard-overview", "#/", WIDE],
  ["dashboard-job", `#/jobs/${job}`, { ...WIDE, dark: true }],
  ["dashboard-training", `#/jobs/${job}`, { ...WIDE, height: 564, dark: true }], // for the README
  ["dashboard-phone", `#/jobs/${job}`, { width: 360, height: 740, scale: 2 }],
];

const browser = await Browser.start(chromium);
const page = await browser.open(link);
await page.shows("Running jobs");
for (const [name, address, size] of PICTURES) {
  await page.resize(size);
  await page.run((hash) => {
    location.hash = hash;
  }, address);
  await page.until("a curve", () => document.querySelector(".spark polyline, .chart canvas"));
  await new Promise((done) => setTimeout(done, 2500)); // all parts have their data
  writeFileSync(new URL(`${name}.webp`, import.meta.url), await page.picture());
}
await browser.stop();
