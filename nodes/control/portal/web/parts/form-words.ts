// Rewrites the server's errors, which name the keys of files and requests, with the labels of a form.
import { ApiError } from "../frame/api";

/** The label of each field, by its dotted key. */
export type Labels = Record<string, string>;

const PREFIX = "(?:job\\.|definition\\.)?";

function replaceKeys(text: string, labels: Labels): string {
  let result = text;
  for (const [key, label] of Object.entries(labels).sort(([one], [other]) => other.length - one.length)) {
    const pattern = PREFIX + key.replace(/\W/g, "\\$&");
    // A plain word is a key only before a colon at the start of a line, or between backticks.
    result = result
      .replace(new RegExp(`^${pattern}:`, "gm"), () => `${label}:`)
      .replace(new RegExp(`\`${pattern}: ([^\`]*)\``, "g"), (_, value) => `“${value}” under ${label}`)
      .replace(new RegExp(`\`${pattern}\``, "g"), () => `“${label}”`);
  }
  return result;
}

export function inFormWords(error: ApiError, labels: Labels = {}): ApiError {
  const text = replaceKeys(error.message, labels);
  const key = error.problem?.key?.replace(new RegExp(`^${PREFIX}`), "") ?? "";
  const label = Object.hasOwn(labels, key) ? labels[key] : undefined;
  return new ApiError(error.status, label && !text.includes(label) ? `${label}: ${text}` : text, error.problem);
}

/** Returns what `error` says about the field with `key`, to be shown below that field. */
export function problemAt(key: string, error: ApiError | undefined, labels: Labels = {}): string | undefined {
  const findings = [...(error?.problem?.findings ?? []), error?.problem];
  const detail = findings.find((finding) => finding?.key?.replace(/^job\./, "") === key)?.detail;
  return detail && replaceKeys(detail, labels).replace(`${labels[key] ?? key}: `, "");
}

/** An empty text passes, since it stands for no value. */
export function checkWholeNumber(text: string): string | undefined {
  if (!/^\d*$/.test(text)) return "Enter a whole number";
  return text.length > 9 ? "Enter a number below a billion" : undefined;
}
