// The page that compares runs side by side: their curves, and their metrics, settings, time and cost against a
// baseline.
import {
  bytes,
  Card,
  distinguish,
  duration,
  Empty,
  escapeInvisible,
  figure,
  get,
  link,
  linkWithParams,
  money,
  Notice,
  Page,
  param,
  plural,
  route,
  type Schema,
  Sentence,
  Show,
  Swatch,
  Switch,
  UserText,
  useLoad,
  workspace,
} from "../parts";
import { Charts } from "./experiment/Charts";
import { byImportance, entry, KIND_TITLES, STATISTICS, splitList } from "./experiment/keys";
import { findRuns, runLink, runName, runPaint, runTimes, type TrackedRun, TrackedState, toChartedRuns } from "./experiment/runs";
import { flatten, isVariable, MAX_COMPARED, RunState, revealJob, secondsBetween } from "./run/cells";
import { findBestTrial } from "./run/run-files";

/** A run that does not exist has only its name, and one from a notebook has no job. `name` is as in the address. */
type Side = { name: string; tracked?: TrackedRun; job?: Schema<"RunDetails">; isBestTrial?: boolean };
type Row = { title: string; note?: string; values: (string | number | undefined)[]; format?: (value: number) => string };

async function fetchSides(names: string[], signal: AbortSignal): Promise<Side[]> {
  const runs = await findRuns(names, signal);
  const sideOf = async (name: string, tracked?: TrackedRun): Promise<Side> => {
    if (!tracked?.is_job || !tracked.job) return { name, tracked };
    const query = { workspace: workspace.value, element: tracked.element };
    const job = await get<Schema<"RunDetails">>(route`/runs/${tracked.job}`, query, signal);
    // Each column shows one run, so a sweep is represented by its best trial.
    const best = await findBestTrial(job, signal);
    return best ? { ...(await sideOf(name, (await findRuns([best], signal))[0])), isBestTrial: true } : { name, tracked, job };
  };
  return Promise.all(names.map((name, index) => sideOf(name, runs[index])));
}

export function Compare() {
  const names = splitList(param("runs"));
  const fits = names.length > 1 && names.length <= MAX_COMPARED;
  const sides = useLoad(fits ? names.join() : undefined, (signal) => fetchSides(names, signal), { live: 10 });
  if (!fits) {
    return (
      <Page title="Compare">
        <Card>
          <Empty
            title={names.length > 1 ? `Compare takes up to ${MAX_COMPARED} runs` : "Select two or more runs"}
            commands={["tidegate run compare FIRST SECOND"]}
          >
            Select them in <a href={link("/runs", { tab: "metrics" })}>the list of runs</a> to see what you changed, and what that
            did.
          </Empty>
        </Card>
      </Page>
    );
  }
  const switches = (
    <>
      <Switch name="same" label="Show equal settings" />
      <Switch name="values" label="Show values of variables" />
    </>
  );
  return (
    <Page title={`Compare ${plural(names.length, "run")}`}>
      <Show of={sides}>
        {(all) => (
          <>
            {all.some(({ tracked }) => tracked?.is_job && tracked.element != null) && (
              <Notice>
                For an array, this shows the element in brackets. The result and the cost are those of the whole array.
              </Notice>
            )}
            {metricRows(all).length > 0 && <Charts runs={toChartedRuns(all.map(({ tracked }) => tracked))} batch={2} />}
            <Card title="Differences" actions={switches}>
              <Differences sides={all} />
            </Card>
          </>
        )}
      </Show>
    </Page>
  );
}

/** A run that overfits ends worse than it has been, so the last value alone would mislead. */
function metricRows(sides: Side[]): Row[] {
  const metrics = byImportance(sides.flatMap(({ tracked }) => Object.keys(tracked?.metrics ?? {})));
  return metrics.flatMap((title) => {
    const summaries = sides.map(({ tracked }) => tracked && entry(tracked.metrics, title));
    const hasCurve = summaries.some((summary) => summary && summary.count > 1);
    return STATISTICS.filter((statistic) => hasCurve || statistic === "last").map((statistic) => ({
      title,
      note: hasCurve ? KIND_TITLES[statistic].toLowerCase() : undefined,
      values: summaries.map((summary) => summary && Number(summary[statistic])),
    }));
  });
}

/** Runs without such settings, such as a notebook's run among jobs, are ignored when looking for differences. */
function settingRows(maps: (Record<string, string> | undefined)[]): Row[] {
  const titles = [...new Set(maps.flatMap((map) => Object.keys(map ?? {})))].sort();
  return titles
    .map((title) => ({ title, values: maps.map((map) => map && entry(map, title)) }))
    .filter(({ values }) => param("same") || new Set(values.filter((_, index) => maps[index])).size > 1);
}

/** Literal inputs have their rows among the parameters, unless a logged value has taken their place. */
function listSettings({ job, tracked }: Side) {
  const omitted = ["name", "display_name", ...(tracked?.input_params ?? []).map((name) => `inputs.${name}`)];
  return job && Object.fromEntries(Object.entries(flatten(revealJob(job))).filter(([key]) => !omitted.includes(key)));
}

function timeAndCostRows(sides: Side[]): Row[] {
  const row = (title: string, format: Row["format"], value: (side: Side) => number | string | null | undefined): Row => ({
    title,
    format,
    values: sides.map((side) => value(side) ?? undefined),
  });
  const mebibytes = (amount: number) => bytes(amount * 2 ** 20);
  const rows = [
    row("Result", undefined, ({ job }) => job?.result),
    row("Time to start", duration, ({ job, tracked }) => job?.started_at && secondsBetween(job.submitted_at, tracked?.started)),
    row("Duration", duration, ({ tracked }) => tracked && secondsBetween(runTimes(tracked).started_at, tracked.ended)),
    row("CPU time", duration, ({ job }) => job?.attempts.at(-1)?.cpu_seconds),
    row("Peak memory", mebibytes, ({ job }) => job?.attempts.at(-1)?.max_rss_mib),
    row("Attempts", figure, ({ job }) => job?.attempts.length),
    row("Evictions", figure, ({ job }) => job?.evictions),
    row("Cost", money, ({ job }) => job?.cost?.total),
  ];
  return rows.filter(({ values }) => values.some((value) => value !== undefined));
}

function buildGroups(sides: Side[]): [title: string, rows: Row[]][] {
  const settings = [
    ...settingRows(sides.map(({ tracked }) => tracked?.params)).map((row) => ({ ...row, note: "parameter" })),
    ...settingRows(sides.map(listSettings)),
  ];
  return [
    [param("same") ? "Settings" : "Settings that differ", settings],
    ["Metrics", metricRows(sides)],
    ["Time and cost", timeAndCostRows(sides)],
  ];
}

function Cell({ row: { title, values, format: ownFormat }, at, base }: { row: Row; at: number; base: number }) {
  const format = ownFormat ?? distinguish(values.filter((value) => typeof value === "number"));
  const value = values[at];
  const baseline = values[base];
  if (value === undefined) return <span class="muted">none</span>;
  const look = at !== base && value === baseline ? "muted" : undefined;
  if (typeof value === "string") {
    const Text = title === "Result" ? Sentence : UserText;
    return <span class={look}>{isVariable(title) && !param("values") ? "••••••" : <Text text={value} />}</span>;
  }
  const change = at !== base && typeof baseline === "number" ? value - baseline : Number.NaN;
  const sign = change < 0 ? "−" : "+";
  const share = Math.abs((100 * change) / Number(baseline));
  return (
    <>
      <span class={look}>{format(value)}</span>{" "}
      {Number.isFinite(change) && format(value) !== format(Number(baseline)) && (
        <span class="tag">
          {sign}
          {(ownFormat ?? figure)(Math.abs(change))}
          {share >= 0.5 && share < 1000 && ` (${sign}${Math.round(share)} %)`}
        </span>
      )}
    </>
  );
}

function SideHeading({ side: { name, tracked, job, isBestTrial }, isBaseline }: { side: Side; isBaseline: boolean }) {
  return (
    <th scope="col">
      <div class="stack">
        <strong>
          <Swatch paint={tracked && runPaint(tracked)} />
          {tracked ? <a href={runLink(tracked)}>{escapeInvisible(runName(tracked) || name)}</a> : escapeInvisible(name)}
        </strong>
        {job && tracked?.name.split("[")[0] !== job.name && <span>{escapeInvisible(job.name)}</span>}
        {isBestTrial && <span>Best trial of {escapeInvisible(name)}</span>}
        {tracked ? (
          <span class="row">
            {job && tracked.element == null ? <RunState run={job} /> : <TrackedState run={tracked} />}
            {isBaseline ? <span class="tag">Baseline</span> : <a href={linkWithParams({ baseline: name })}>Set as baseline</a>}
          </span>
        ) : (
          "There is no such run"
        )}
      </div>
    </th>
  );
}

function Differences({ sides }: { sides: Side[] }) {
  const base = Math.max(
    0,
    sides.findIndex(({ name }) => name === param("baseline")),
  );
  return (
    <section class="table sides" tabIndex={0} aria-label="Differences">
      <table>
        <thead>
          <tr>
            <td />
            {sides.map((side, at) => (
              <SideHeading key={side.name} side={side} isBaseline={at === base} />
            ))}
          </tr>
        </thead>
        {buildGroups(sides).map(([title, rows]) => (
          <tbody key={title}>
            <tr>
              <th scope="rowgroup" colSpan={sides.length + 1}>
                {title}
                {rows.length === 0 && ": none"}
              </th>
            </tr>
            {rows.map((row) => (
              <tr key={`${row.title} ${row.note}`}>
                <th scope="row">
                  {escapeInvisible(row.title)} {row.note && <span class="tag">{row.note}</span>}
                </th>
                {sides.map(({ name, tracked }, at) => (
                  <td key={name} class="text">
                    {tracked && <Cell row={row} at={at} base={base} />}
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        ))}
      </table>
    </section>
  );
}
