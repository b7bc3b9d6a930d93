// What an ended training has left: a warning if its model is behind, and the way to continue it.
import { post } from "./api.js";
import { mayResume } from "./caller.js";
import { count } from "./format.js";
import { AskButton, html } from "./ui.js";

export const Behind = ({ list }) =>
  list?.is_behind && html`<p class="why idle">${list.models.length ? "No newer model" : "No model"}: ${list.note}</p>`;

export function Resume({ job, model, caller }) {
  async function resume() {
    const { id } = await post(`/api/v1/jobs/${encodeURIComponent(job.id)}/resume`);
    location.hash = `#/jobs/${encodeURIComponent(id)}`;
  }
  // With the same arguments, a training that has succeeded would have nothing to do.
  const isDone = job.phase === "succeeded";
  if (!mayResume(caller, job)) return null;
  return html`
    <div class="why resume">
      <span>
        ${isDone ? "To train on, give it more epochs: " : "To continue it: "}
        <code>nexus job resume ${job.id}${isDone && " -- ARGUMENT..."}</code>
      </span>
      <${AskButton} label="Resume" title=${`Resume ${job.id}?`} action="Start a new job" act=${resume} calm>
        <p>A new job with the same files and settings continues from the model at progress ${count(model.progress)}.
           ${" "}${isDone && "It makes no further steps if its script has trained all its epochs. "}
           To change the script, its arguments or the ranks, use the command.</p>
      <//>
    </div>`;
}
