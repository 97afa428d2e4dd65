// Converts a job's settings to text, and an edit to the `KEY=VALUE` form of `tidegate submit --set`.
import { isJson, isMap } from "../../frame/json";

/** Each value by its dotted key. A map stays one value if `--set` could not name all of its keys. */
export function flattenSettings(job: Record<string, unknown>, prefix = ""): [key: string, value: unknown][] {
  return Object.entries(job).flatMap(([key, value]): [string, unknown][] => {
    if (value === null) return [];
    const hasPlainKeys = isMap(value) && Object.keys(value).every((inner) => /^[^.=]+$/.test(inner));
    return hasPlainKeys ? flattenSettings(value, `${prefix}${key}.`) : [[prefix + key, value]];
  });
}

/** An empty field removes its key. What was a string stays one, even if it now reads like JSON. */
export function formatChange(key: string, before: unknown, typed: string): string {
  if (typed.trim() === "") return `${key}=null`;
  if (typeof before !== "string") return `${key}=${typed.trim()}`;
  return `${key}=${isJson(typed) ? JSON.stringify(typed) : typed}`;
}

/** Splits a value of `--gpus`, such as `2`, `A100:2` or `A100`, as the command line does. */
export function splitGpus(typed: string): { model?: string; amount: string } {
  const [, first = "", second] = /^(?:gpu:)?([^:]*)(?::(.*))?$/.exec(typed.trim()) ?? [];
  if (second !== undefined) return { model: first, amount: second };
  return /^[a-z].*\d/i.test(first) ? { model: first, amount: "1" } : { amount: first };
}

/** Converts Slurm's forms of a time limit, which `--time` accepts and job files do not, to seconds. */
export function normalizeTime(typed: string): string {
  const text = typed.trim();
  if (!/^\d+(-\d+(:\d+){0,2}|(:\d+){1,2})$/.test(text)) return text;
  const parts = text.split(/[-:]/);
  const units = [86400, 3600, 60, 1].slice(text.includes("-") ? 0 : -parts.length);
  return String(parts.reduce((sum, part, at) => sum + Number(part) * (units[at] ?? 0), 0));
}

/** Warns of a time limit without a unit, because a person who enters 4 rarely means seconds. */
export function warnOfBareTime(typed = ""): string[] {
  const text = typed.trim();
  return /^[1-9]\d*$/.test(text) ? [`The time limit ${text} has no unit, so it means seconds. Write ${text}m or ${text}h.`] : [];
}

/** Formats seconds exactly, as `--time` takes them. */
export function formatTime(seconds: number): string {
  const parts = { d: seconds / 86400, h: (seconds / 3600) % 24, m: (seconds / 60) % 60, s: seconds % 60 };
  return (
    Object.entries(parts)
      .map(([unit, amount]) => (amount >= 1 ? Math.floor(amount) + unit : ""))
      .join("") || "0"
  );
}

/** The inverse of `formatTime`. */
export function parseTime(text: string): number {
  const units: Record<string, number> = { d: 86400, h: 3600, m: 60, s: 1 };
  return [...text.matchAll(/(\d+) ?([dhms])/g)].reduce(
    (sum, [, amount, unit = ""]) => sum + Number(amount) * (units[unit] ?? 0),
    0,
  );
}

/** Returns the changes for an edited field. GPUs and the time limit take what the options of `submit` take. */
export function formatChanges(key: string, before: unknown, typed: string): string[] {
  if (key !== "resources.gpus") return [formatChange(key, before, key === "limits.timeout" ? normalizeTime(typed) : typed)];
  const { model, amount } = splitGpus(typed);
  return [formatChange(key, before, amount), ...(model ? [formatChange("tidegate.require.gpu", "", model)] : [])];
}

/** Returns the environment of a job that has only the Python packages in `typed`. */
export function buildPackageEnvironment(typed: string) {
  const pip = typed.split(/\s+/).filter(Boolean);
  return { conda_file: { dependencies: ["python", "pip", { pip }] } };
}
