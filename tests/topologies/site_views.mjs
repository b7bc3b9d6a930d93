// The dashboard's map of sites, the cost of a job, and an anomaly. For net_site_views_test.sh:
//   node site_views.mjs CHROMIUM NEXUS JOB [PICTURE]
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { writeFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { BOX, layOut, WIDTH } from "../../actors/gateway/dashboard/site_layout.js";
import { Browser } from "./browser.mjs";

// For any number of sites, no box covers another one or leaves the picture.
for (const amount of [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 300])
  for (const chosen of [undefined, "s0"]) {
    const sites = Array.from({ length: amount }, (_, i) => ({ name: `s${i}`, masters: [], workers: i }));
    const { places, height, isComplete } = layOut({ sites, paths: [] }, chosen);
    assert.equal(isComplete, places.length === amount);
    for (const a of places) {
      const where = `${a.site.name} of ${amount}`;
      assert.ok(Math.min(a.x, WIDTH - a.x) >= BOX.width / 2 && Math.min(a.y, height - a.y) >= BOX.height / 2, where);
      assert.ok(places.every((b) => a === b || Math.abs(a.x - b.x) > BOX.width || Math.abs(a.y - b.y) > BOX.height), where);
    }
  }

const [chromium, nexus, job, picture] = process.argv.slice(2);
const tunnel = spawn(nexus, ["dashboard"], { stdio: ["ignore", "pipe", "inherit"] });
process.on("exit", () => tunnel.kill());
let link;
for await (const line of createInterface(tunnel.stdout)) if ((link = /http:\S+/.exec(line)?.[0])) break;

const browser = await Browser.start(chromium);
try {
  const page = await browser.open(link, { width: 1280, height: 800, scale: picture ? 1.5 : 1 });
  const texts = (place) => page.run((p) => [...document.querySelectorAll(p)].map((e) => e.textContent), place);
  const has = (place, pattern) =>
    page.until(
      `${pattern} in ${place}`,
      (p, source) => [...document.querySelectorAll(p)].some((e) => new RegExp(source).test(e.textContent)),
      place,
      pattern.source,
    );

  await has(".troubles li", /^new placew1.*203\.0\./);
  await page.click("new place", ".troubles a");
  await page.shows("new place", '[aria-label="Events"] .state.warn');

  await page.click("Sites", "nav.main a");
  await has(".map line.tunnel", /^home1 and home2: .* ms, .*B\/s to home.*tunnel via m1$/);
  await has(".map .label", /B\/s to home.*tunnel via m1$/);
  assert.deepEqual(await texts(".map .name"), ["cloud", "home1", "home2"]);
  await has('[aria-label="Sites"] tr', /^home1.*2\.500\.09/);
  await has('[aria-label="Sites"] tr', /^home2.*no price/);
  await has('[aria-label="Paths between sites"] tr', /^home1home2.*via master[1-9]m1$/);
  if (picture) writeFileSync(picture, await page.picture());

  await page.run(() => document.querySelector('.map a[href$="cloud"]').dispatchEvent(new MouseEvent("click")));
  await page.shows("Sites / cloud", "h1");
  await has(".map [aria-current]", /^cloud/);
  assert.deepEqual(await texts(".map line.tunnel"), []);

  await page.run((hash) => void (location.hash = hash), `#/jobs/${job}`);
  await has(".facts", /Between sites.*Cost so far0\.\d+ ranks 2\.50 an hour/);
  assert.deepEqual(page.faults, []);
} finally {
  tunnel.kill();
  await browser.stop();
}
