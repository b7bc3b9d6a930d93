// Ways into a running job: its stacks, a shell and a port.
import { useState } from "preact/hooks";
import { get } from "./api.js";
import { Fault, html, Section } from "./ui.js";

const SHOWN_MAX = 4; // processes of a group

function Group({ group: { stack, processes } }) {
  const lines = processes.slice(0, SHOWN_MAX).map((each) => `rank ${each.rank} on ${each.worker}, pid ${each.pid}, ${each.state}: ${each.command}`);
  const more = processes.length > SHOWN_MAX && `and ${processes.length - SHOWN_MAX} more`;
  return html`<pre class="stack" tabindex="0"><b>${[...lines, more].filter(Boolean).join("\n")}</b>${stack && `\n${stack}`}</pre>`;
}

// The audit records each reading of stacks, so only a click reads them.
export function Inside({ job }) {
  const [{ busy, stacks, error }, setState] = useState({});
  function read() {
    setState({ busy: true });
    get(`/api/v1/jobs/${encodeURIComponent(job)}/stacks`, { wait: 30000 }).then(
      (answer) => setState({ stacks: answer }),
      (fault) => setState({ error: fault }),
    );
  }
  return html`
    <${Section} title="Look inside" class="inside" more=${html`<button disabled=${busy} onClick=${read}>Read the stacks</button>`}>
      <p class="legend">
        <span>A shell: <code>nexus job exec ${job}</code></span>
        <span>A port, as of TensorBoard: <code>nexus job forward ${job} 6006</code></span>
      </p>
      <${Fault} error=${error} />
      ${stacks?.groups.map((group) => html`<${Group} group=${group} />`)}
      ${stacks?.missing.map(({ rank, reason }) => html`<p class="note">Rank ${rank} is missing: ${reason}</p>`)}
    <//>`;
}
