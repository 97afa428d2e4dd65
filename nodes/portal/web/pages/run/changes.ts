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
