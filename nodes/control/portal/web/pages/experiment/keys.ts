// The column keys of a table of runs, and the ranking of metrics by importance.
import type { Schema } from "../../frame/api";

export type Statistic = "last" | "min" | "max";
export type RunKey = { kind: Statistic | "params" | "tags"; name: string };

export const STATISTICS: Statistic[] = ["last", "min", "max"];
export const KIND_TITLES = { last: "Last", min: "Lowest", max: "Highest", params: "Parameter", tags: "Tag" };

const DEFAULT_METRICS = 3;
const DEFAULT_PARAMETERS = 20;
/** The dataset split at the start or end of a metric's name. */
const SPLIT = /^(?:train(?:ing)?|val(?:id(?:ation)?)?|eval|test)[/_ -]|[/_ -](?:train(?:ing)?|val(?:id(?:ation)?)?|eval|test)$/i;

const hasWord = (name: string, words: string) => new RegExp(`(^|[^a-z])(${words})($|[^a-z])`, "i").test(name);

/** Looks up an own property, because a user may name a metric `constructor`. */
export const entry = <Value>(map: Record<string, Value>, key: string) => (Object.hasOwn(map, key) ? map[key] : undefined);

/** A key in the syntax of filters and sort orders, such as `min(metrics.val/loss)`. */
export function keyText({ kind, name }: RunKey): string {
  const quoted = /^[\w./:-]+$/.test(name) ? name : `\`${name.replaceAll("`", "``")}\``;
  if (kind === "params" || kind === "tags") return `${kind}.${quoted}`;
  return kind === "last" ? `metrics.${quoted}` : `${kind}(metrics.${quoted})`;
}

export function parseKey(text: string): RunKey | undefined {
  const [, kind, quoted] = /^(min|max)\(metrics\.(.+)\)$/s.exec(text) ?? /^(metrics|params|tags)\.(.+)$/s.exec(text) ?? [];
  if (!quoted) return undefined;
  const name = quoted.startsWith("`") ? quoted.slice(1, -1).replaceAll("``", "`") : quoted;
  return { kind: kind === "metrics" ? "last" : (kind as RunKey["kind"]), name };
}

/** A list as one parameter of the address. Its items may contain commas, and so may be lists themselves. */
export const joinList = (items: string[]) => items.map((item) => item.replaceAll("~", "~0").replaceAll(",", "~1")).join();

export const splitList = (text = "") =>
  [...new Set(text.split(","))].filter(Boolean).map((item) => item.replaceAll("~1", ",").replaceAll("~0", "~"));

/** Guesses from a metric's name whether its lowest, highest or last value matters. The guess only sets defaults. */
export function defaultStatistic(metric: string): Statistic {
  if (hasWord(metric, "loss|logloss|error|mse|rmse|mae|perplexity|ppl|wer")) return "min";
  return hasWord(metric, "acc|accuracy|auc|auroc|f1|r2|bleu|iou|precision|recall|reward|score") ? "max" : "last";
}

/** Validation results come first, then other results, then the rest, and system metrics last. */
export function byImportance(metrics: string[]): string[] {
  const rank = (metric: string) => {
    if (metric.startsWith("system/")) return 3;
    if (defaultStatistic(metric) === "last") return 2;
    return hasWord(metric, "val|valid|validation|eval|test") ? 0 : 1;
  };
  return [...new Set(metrics)].sort((a, b) => rank(a) - rank(b) || a.localeCompare(b, "en", { numeric: true }));
}

/** Puts `train/loss`, `val_loss` and `loss` into one group. */
export function groupSplits(metrics: string[]): string[][] {
  const groups = new Map<string, string[]>();
  for (const metric of metrics) {
    const stem = metric.replace(SPLIT, "");
    groups.set(stem, [...(groups.get(stem) ?? []), metric]);
  }
  return [...groups.values()];
}

/** The main metrics, and the parameters that differ or that only some runs have. */
export function defaultColumns({ metrics, params }: Schema<"TrackedRunKeys">): RunKey[] {
  const maxRuns = Math.max(...params.map(({ runs }) => runs));
  const differing = params.filter(({ differs }) => differs).sort((a, b) => b.runs - a.runs);
  const partial = params.filter(({ differs, runs }) => !differs && runs < maxRuns);
  const maxMeasured = Math.max(...metrics.map(({ runs }) => runs));
  const widespread = metrics.filter(({ runs }) => runs * 10 >= maxMeasured);
  const main = byImportance(widespread.map(({ key }) => key)).slice(0, DEFAULT_METRICS);
  return [
    ...main.map((name) => ({ kind: defaultStatistic(name), name })),
    ...[...differing, ...partial].slice(0, DEFAULT_PARAMETERS).map(({ key }): RunKey => ({ kind: "params", name: key })),
  ];
}
