// Jobs and runs that were logged from elsewhere, as one kind of row.
import { useRef } from "preact/hooks";
import { asError, get, type Loaded, link, type Paged, route, type Schema, workspace } from "../../parts";
import { StateBadge } from "../run/cells";

export type TrackedRun = Schema<"TrackedRun">;

/** A run in a chart. Its label is unique within that chart. */
export type ChartedRun = { run: TrackedRun; label: string; paint: number };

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

/** What addresses, the API and commands call a run: its job, or else its id. */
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

/** The colour of each run. A run keeps its colour while it stays in the list, and a new one gets the first free colour. */
export function usePaints(references: string[]): number[] {
  const assigned = useRef(new Map<string, number>()).current;
  for (const reference of assigned.keys()) {
    if (!references.includes(reference)) assigned.delete(reference);
  }
  const firstFree = () => {
    const taken = new Set(assigned.values());
    let paint = 0;
    while (taken.has(paint)) paint++;
    return paint;
  };
  return references.map((reference) => {
    const paint = assigned.get(reference) ?? firstFree();
    assigned.set(reference, paint);
    return paint;
  });
}

/** By default, runs are coloured by position and labelled by name. A shared name is followed by the job or the start of the id. */
export function toChartedRuns(runs: (TrackedRun | undefined)[], paints: number[] = [], labels: string[] = []): ChartedRun[] {
  return runs.flatMap((run, index) => {
    if (!run) return [];
    const isShared = runs.some((other) => other?.name === run.name && other.id !== run.id);
    const name = isShared ? `${run.name} (${run.is_job ? runReference(run) : run.id.slice(0, 6)})` : run.name;
    return [{ run, paint: paints[index] ?? index, label: labels[index] ?? name }];
  });
}

/** Keeps the previous answer on the page while the next one loads, so that sorting or zooming does not flash. */
export function useKept<Data>(loaded: Loaded<Data>): Loaded<Data> & { isBusy: boolean } {
  const kept = useRef(loaded.data);
  kept.current = loaded.error ? loaded.data : (loaded.data ?? kept.current);
  return { ...loaded, data: kept.current, isBusy: loaded.data === undefined && !loaded.error };
}
