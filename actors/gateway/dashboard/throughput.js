// Whether further machines help, and how far a training is. The master writes the words.
import { useProfile } from "./profile.js";
import { html } from "./ui.js";

const minute = (ms) => new Date(ms).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "short" });

export function Throughput({ job }) {
  const { data, error } = useProfile(job, true);
  if (error || !data?.throughput?.statement) return null;
  const { statement, progress, progress_percent, end_ms } = data.throughput;
  return html`
    <div class="throughput">
      <p>${statement}</p>
      ${progress && html`
        <div class="progress">
          ${progress_percent >= 0 && html`
            <span class="bar part1" aria-hidden="true">
              <i class="part0" style=${{ width: `${progress_percent}%` }}></i>
            </span>`}
          <small>${progress}${end_ms > 0 && ` (until ${minute(end_ms)})`}</small>
        </div>`}
    </div>`;
}
