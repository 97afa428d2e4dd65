// Presents jobs and externally logged runs as a single row type.
import { useRef } from "preact/hooks";
import { asError, get, type Loaded, link, type Paged, route, type Schema, SERIES_COLOURS, useLoad, workspace } from "../../parts";
import { StateBadge } from "../run/cells";

export type TrackedRun = Schema<"TrackedRun">;

/** A run in a chart. Its label is unique within that chart, and `repeat` counts the earlier runs that have its colour. */
export type ChartedRun = { run: TrackedRun; label: string; paint: number; repeat: number };

export const MAX_CHARTED = 50;

const STATES: Record<string, Schema<"RunState">> = {
  SCHEDULED: "Queued",
  RUNNING: "Running",
  FINISHED: "Completed",
  FAILED: "Failed",
  KILLED: "Canceled",
};

export const runState = (run: TrackedRun) => run.state ?? STATES[run.status] ?? "Running";

export function TrackedState({ run }: { run: TrackedRun }) {
  return <StateBadge state={runState(run)} held={run.held} stopped_early={run.stopped_early} />;
}

/** What addresses and the API call a run: its job, or else its id. */
export function runReference({ id, job, is_job, element }: TrackedRun): string {
  if (!is_job || !job) return id;
  return element == null ? job : `${job}[${element}]`;
}

export function runLink({ id, job, is_job, element }: TrackedRun, view: Record<string, string> = {}): string {
  return is_job && job ? link(route`/runs/${job}`, { ...view, element }) : link(route`/runs/${id}`, view);
}

/** The API reports a queued job's submission time as `started`, which must not count towards its duration. */
export const runTimes = (run: TrackedRun) => ({
  started_at: runState(run) === "Queued" ? null : run.started,
  ended_at: run.ended,
});

/** Quotes a string for a filter. A backslash could escape the quote, so the wildcard `_` replaces it. */
export const quotedPattern = (text: string) => `'${text.replaceAll("'", "''").replaceAll("\\", "_")}'`;

/** The runs in the order of their references, with `undefined` for each that does not exist. */
export async function findRuns(references: string[], signal: AbortSignal): Promise<(TrackedRun | undefined)[]> {
  if (references.length === 0) return [];
  try {
    return (await get<Paged<TrackedRun>>("/tracked-runs", { workspace: workspace.value, runs: references.join() }, signal)).items;
  } catch (thrown) {
    if (asError(thrown).status !== 404) throw thrown;
    if (references.length === 1) return [undefined];
    return (await Promise.all(references.map((reference) => findRuns([reference], signal)))).flat();
  }
}

/** A run has one colour on all pages. It follows from the id, which counts jobs and elements, so neighbours differ. */
export function runPaint({ id, is_job, element }: TrackedRun): number {
  const number = Number.parseInt(is_job ? id.slice(-16, -8) : id.slice(0, 8), 16) || 0;
  return (number + (element ?? 0)) % SERIES_COLOURS;
}

/** The server names an element by its number, but people know it by its `--array` index. */
const withIndex = (text: string, { element, array_index }: TrackedRun) =>
  array_index == null ? text : text.replace(new RegExp(`\\[${element}\\]$`), `[${array_index}]`);

export const runName = (run: TrackedRun) => (run.is_job ? withIndex(run.name, run) : run.name);

/** A job that has a display name, or whose program has renamed its run, also shows the name that commands take. */
export function runTitle(run: TrackedRun): string {
  const [name, reference] = [runName(run), withIndex(runReference(run), run)];
  if (!name) return reference;
  return run.is_job && name !== reference ? `${name} (${reference})` : name;
}

/** Each run comes once. A name that MLflow runs share is followed by the start of the id. */
export function toChartedRuns(found: (TrackedRun | undefined)[]): ChartedRun[] {
  const runs = [...new Map(found.flatMap((run) => (run ? [[run.id, run]] : []))).values()];
  return runs.map((run, index) => {
    const isShared = !run.is_job && runs.some((other) => other.name === run.name && other !== run);
    const paint = runPaint(run);
    const repeat = runs.slice(0, index).filter((other) => runPaint(other) === paint).length;
    return { run, paint, repeat, label: isShared ? `${run.name} (${run.id.slice(0, 6)})` : runTitle(run) };
  });
}

/** Loads the runs with these names for a chart. */
export function useChartedRuns(names: string[]) {
  return useKept(useLoad(names.join(), async (signal) => toChartedRuns(await findRuns(names, signal)), { live: 5 }));
}

/** Keeps the previous answer on the page while the next one loads, so that sorting or zooming does not flash. */
export function useKept<Data>(loaded: Loaded<Data>): Loaded<Data> & { isBusy: boolean } {
  const kept = useRef(loaded.data);
  kept.current = loaded.error ? loaded.data : (loaded.data ?? kept.current);
  return { ...loaded, data: kept.current, isBusy: loaded.data === undefined && !loaded.error };
}
