// Writes numbers, sizes and times for people.

export const count = (value) => value.toLocaleString("en-US");
export const plural = (value, noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

export function number(value) {
  const size = Math.abs(value);
  if (!Number.isFinite(value)) return String(value);
  if (size >= 1e6 || (size && size < 1e-3)) return value.toExponential(2);
  return size >= 1000 ? count(Math.round(value)) : String(+value.toPrecision(4));
}

// Prices have no currency. Small ones keep three digits.
export const price = (value) =>
  value.toLocaleString("en-US", value < 1 ? { maximumSignificantDigits: 3 } : { minimumFractionDigits: 2, maximumFractionDigits: 2 });

export function bytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let unit = 0;
  for (; value >= 1024 && unit < units.length - 1; unit++) value /= 1024;
  return `${unit && value < 10 ? value.toFixed(1) : Math.round(value)} ${units[unit]}`;
}

export const resources = ({ cpu, memory, gpus }) =>
  [`${number(cpu)} ${cpu === 1 ? "core" : "cores"}`, memory && bytes(memory), gpus && plural(gpus, "GPU")].filter(Boolean).join(", ");

export function duration(ms) {
  const seconds = Math.max(0, Math.floor(ms / 1000));
  const [days, hours, minutes] = [
    Math.floor(seconds / 86400),
    Math.floor(seconds / 3600) % 24,
    Math.floor(seconds / 60) % 60,
  ];
  if (days) return `${days} d ${hours} h`;
  if (hours) return `${hours} h ${minutes} min`;
  return minutes ? `${minutes} min ${seconds % 60} s` : `${seconds} s`;
}

export function milliseconds(ms) {
  return ms >= 1000 ? `${number(ms / 1000)} s` : `${+ms.toPrecision(ms < 10 ? 2 : 3)} ms`;
}

export const ago = (ms) => (ms < 5000 ? "just now" : `${duration(ms).replace(/ \d+ (s|min|h)$/, "")} ago`);
export const clock = (ms) => new Date(ms).toLocaleTimeString("en-GB");
export const date = (ms) => new Date(ms).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "medium" });
export const words = (name) => name.replaceAll("_", " ");
