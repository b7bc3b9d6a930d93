// Drives Chromium through its DevTools protocol, without any package. For dashboard.mjs.
import { spawn } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

const POLL_MS = 20;

export class Browser {
  static async start(program) {
    const self = new Browser();
    self.folder = mkdtempSync(join(tmpdir(), "nexus-browser-"));
    self.calls = new Map();
    self.number = 0;
    self.process = spawn(
      program,
      [
        "--headless",
        "--remote-debugging-pipe",
        `--user-data-dir=${self.folder}`,
        "--disable-gpu",
        "--disable-quic",
        "--no-first-run",
        "--disable-background-networking",
        "--disable-component-update",
        "--disable-sync",
        "--disable-dev-shm-usage",
        "--hide-scrollbars",
        ...(process.getuid?.() === 0 ? ["--no-sandbox"] : []),
      ],
      { stdio: ["ignore", "ignore", "ignore", "pipe", "pipe"] },
    );
    self.process.on("error", (error) => {
      throw error;
    });
    process.on("exit", () => self.process.kill());
    let rest = "";
    self.process.stdio[4].setEncoding("utf8").on("data", (text) => {
      const messages = (rest + text).split("\0");
      rest = messages.pop();
      messages.forEach((message) => self.receive(JSON.parse(message)));
    });
    return self;
  }
  receive({ id, result, error, method, params }) {
    if (method) return this.page?.receive(method, params);
    const { done, fail } = this.calls.get(id);
    this.calls.delete(id);
    return error ? fail(new Error(error.message)) : done(result);
  }
  send(method, params = {}, sessionId = undefined) {
    const id = ++this.number;
    this.process.stdio[3].write(`${JSON.stringify({ id, method, params, sessionId })}\0`);
    return new Promise((done, fail) => this.calls.set(id, { done, fail }));
  }
  async open(url, size = { width: 1280, height: 800 }) {
    const { targetId } = await this.send("Target.createTarget", { url: "about:blank" });
    const { sessionId } = await this.send("Target.attachToTarget", { targetId, flatten: true });
    this.page = new Page(this, sessionId);
    for (const domain of ["Page", "Runtime", "Log"]) await this.page.send(`${domain}.enable`);
    await this.page.resize(size);
    await this.page.send("Page.navigate", { url });
    return this.page;
  }
  async stop() {
    const ended = new Promise((done) => this.process.on("exit", done));
    this.send("Browser.close").catch(() => {});
    await ended;
    rmSync(this.folder, { recursive: true, force: true, maxRetries: 5 });
  }
}

class Page {
  constructor(browser, session) {
    this.browser = browser;
    this.session = session;
    this.faults = []; // errors of the page, and violations of its security policy
  }
  send(method, params) {
    return this.browser.send(method, params, this.session);
  }
  receive(method, params) {
    if (method === "Runtime.exceptionThrown")
      this.faults.push(params.exceptionDetails.exception?.description ?? params.exceptionDetails.text);
    if (method === "Log.entryAdded" && params.entry.level === "error")
      this.faults.push(`${params.entry.text} ${params.entry.url ?? ""}`);
    if (method === "Runtime.consoleAPICalled" && params.type === "error")
      this.faults.push(params.args.map((arg) => arg.value ?? arg.description).join(" "));
  }
  resize({ width, height, dark = false, scale = 1 }) {
    return Promise.all([
      this.send("Emulation.setDeviceMetricsOverride", { width, height, deviceScaleFactor: scale, mobile: width < 500 }),
      this.send("Emulation.setEmulatedMedia", {
        features: [{ name: "prefers-color-scheme", value: dark ? "dark" : "light" }],
      }),
    ]);
  }
  // Runs a function in the page, with JSON arguments.
  async run(code, ...values) {
    const expression = `(${code})(...${JSON.stringify(values)})`;
    const { result, exceptionDetails } = await this.send("Runtime.evaluate", {
      expression,
      awaitPromise: true,
      returnByValue: true,
    });
    if (exceptionDetails) throw new Error(exceptionDetails.exception?.description ?? exceptionDetails.text);
    return result.value;
  }
  // Waits until a function of the page returns something true, and returns that.
  async until(what, code, ...values) {
    const end = Date.now() + 60000;
    for (;;) {
      const result = await this.run(code, ...values);
      if (result) return result;
      if (Date.now() > end)
        throw new Error(
          `waited in vain for ${what}; the page shows:\n${await this.run(() => document.body.innerText)}`,
        );
      await new Promise((done) => setTimeout(done, POLL_MS));
    }
  }
  shows(text, place = "body") {
    return this.until(
      `"${text}" in ${place}`,
      (t, p) => [...document.querySelectorAll(p)].some((e) => e.innerText.includes(t)),
      text,
      place,
    );
  }
  // Waits until a row of the table has texts that match these patterns, in the columns with these titles.
  hasRow(label, cells) {
    return this.until(
      `${JSON.stringify(cells)} in ${label}`,
      (name, wanted) => {
        const table = document.querySelector(`table[aria-label="${name}"]`);
        const titles = [...(table?.tHead.rows[0].cells ?? [])].map((cell) => cell.textContent);
        return [...(table?.tBodies[0].rows ?? [])].some((row) =>
          Object.entries(wanted).every(([title, text]) => RegExp(`^${text}$`).test(row.cells[titles.indexOf(title)]?.textContent.trim())),
        );
      },
      label,
      cells,
    );
  }
  // Finds and clicks in one step, because the page may change between two.
  async click(text, place = "a, button") {
    await this.until(
      `"${text}" in ${place}`,
      (t, p) => {
        const element = [...document.querySelectorAll(p)].find((e) => e.innerText.includes(t));
        element?.click();
        return !!element;
      },
      text,
      place,
    );
  }
  async press(key) {
    const codes = { Enter: 13, Escape: 27 };
    const text = key === "Enter" ? "\r" : key.length === 1 ? key : undefined;
    await this.send("Input.dispatchKeyEvent", { type: "keyDown", key, text, windowsVirtualKeyCode: codes[key] });
    await this.send("Input.dispatchKeyEvent", { type: "keyUp", key, windowsVirtualKeyCode: codes[key] });
  }
  async picture() {
    const { data } = await this.send("Page.captureScreenshot", { format: "webp", quality: 75 });
    return Buffer.from(data, "base64");
  }
}
