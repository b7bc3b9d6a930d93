// What the user's token permits. The views offer only that.
import { useResource } from "./live.js";

// Returns the name, the role and the limits of the token; undefined until they are known.
export const useCaller = () => useResource("/api/v1/caller", { matches: () => false, every: 60000 }).data;

export const may = (caller, operation) => !!caller && !caller.forbidden.includes(operation);

// A token that is limited to sites may not change what all sites share (no sites).
const covers = ({ sites }, names) => !sites.length || (names.length > 0 && names.every((name) => sites.includes(name)));

export const mayManage = (caller, { site }) => may(caller, "drainWorker") && covers(caller, [site]);
export const mayRefresh = (caller, job) => may(caller, "refreshJobModel") && mayStop(caller, job);
export const mayStop = (caller, { owner, spec }) =>
  may(caller, "stopJob") && (owner === caller.name || (caller.role !== "submitter" && covers(caller, spec.sites)));
export const mayResume = (caller, { owner }) =>
  may(caller, "resumeJob") && (owner === caller.name || caller.role === "admin");
export const mayLookInside = (caller, { owner }) => may(caller, "readJobStacks") && (owner === caller.name || caller.role === "admin");
