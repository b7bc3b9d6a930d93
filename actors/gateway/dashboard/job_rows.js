// Reads a page of the list of jobs in which each array is one row.
import { get } from "./api.js";
import { count } from "./format.js";
import { ended } from "./job.js";

export const PAGE = 100;
const REQUESTS_MAX = 10; // for lists; then the page is shorter
const endedArrays = new Map(); // they do not change

export const arrayPath = (id) => `/api/v1/job-arrays/${encodeURIComponent(id)}`;
export const describeMembers = ({ running, queued, array: { succeeded, failed, cancelled } }) =>
  Object.entries({ running, queued, succeeded, failed, stopped: cancelled })
    .filter(([, amount]) => amount)
    .map(([phase, amount]) => `${count(amount)} ${phase}`)
    .join(", ");

async function readArrayRow(member) {
  const id = member.array_id;
  const detail = endedArrays.get(id) ?? (await get(arrayPath(id)));
  if (ended(detail.phase)) endedArrays.set(id, detail);
  return { ...member, id, phase: detail.phase, started_ms: 0, detail };
}

// A user who types the ID of a member wants that job. An ID ends with the job's number.
async function findMember(url) {
  const { search, cursor, ...rest } = Object.fromEntries(url.searchParams);
  const number = /-(\d{1,15})$/.exec(search)?.[1];
  if (!number || cursor) return [];
  const { jobs } = await get(`${url.pathname}?${new URLSearchParams({ ...rest, search, limit: 1, cursor: Number(number) + 1 })}`);
  return jobs.filter((job) => job.array_id && job.id === search);
}

// Returns { jobs, next }, as the API does. The row of an array has the field detail.
export async function readRows(path) {
  const url = new URL(path, location.origin);
  const rows = await findMember(url);
  for (let requests = 1; ; requests++) {
    let { jobs, next } = await get(url);
    const firsts = jobs.filter((job, i) => !job.array_id || job.array_id !== jobs[i - 1]?.array_id);
    rows.push(...(await Promise.all(firsts.map((job) => (job.array_id ? readArrayRow(job) : job)))));
    // A cursor is the number of a job, and members have consecutive numbers. So one step skips all others.
    if (next && rows.at(-1)?.detail) next = String(rows.at(-1).detail.array.first_number);
    if (!next || rows.length >= PAGE / 2 || requests === REQUESTS_MAX) return { jobs: rows, next };
    url.searchParams.set("cursor", next);
  }
}
