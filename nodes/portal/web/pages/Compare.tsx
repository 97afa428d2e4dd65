import {
  asError,
  bytes,
  Card,
  changed,
  duration,
  Empty,
  figure,
  get,
  link,
  money,
  Notice,
  Page,
  type Paged,
  param,
  plural,
  RunBadge,
  RunLink,
  route,
  type Schema,
  Show,
  Swatch,
  Switch,
  UserText,
  useLoad,
  visible,
  workspace,
} from "../parts";
import { between, flatten, isVariable } from "./run/cells";
import { type Curves, curvesOf, MetricCharts } from "./run/Metrics";

const MOST = 20;

type Side = { name: string; run?: Schema<"RunDetails">; tracked?: Schema<"TrackedRun">; curves?: Curves; missing?: string };
type Row = { title: string; values: (string | number | undefined)[]; format?: (value: number) => string };

async function sideOf(name: string, signal: AbortSignal): Promise<Side> {
  const scope = { workspace: workspace.value };
  try {
    const run = await get<Schema<"RunDetails">>(route`/runs/${name}`, scope, signal);
    const own = run.count > 1 ? `${name}[0]` : name;
    const [tracked, curves] = await Promise.all([
      get<Paged<Schema<"TrackedRun">>>("/tracked-runs", { ...scope, runs: own }, signal),
      curvesOf(own, scope.workspace, signal),
    ]);
    return { name, run, tracked: tracked.items[0], curves };
  } catch (thrown) {
    if (asError(thrown).status !== 404) throw thrown;
    return { name, missing: "There is no such run" };
  }
}

export function Compare() {
  const names = [...new Set(param("runs")?.split(",").filter(Boolean))];
  const fits = names.length > 1 && names.length <= MOST;
  const sides = useLoad(fits ? names.join() : undefined, (signal) => Promise.all(names.map((name) => sideOf(name, signal))), {
    live: false,
  });
  if (!fits) {
    return (
      <Page title="Compare">
        <Card>
          <Empty
            title={names.length > MOST ? `At most ${MOST} runs fit side by side` : "Tick two runs"}
            commands={["tidegate run compare FIRST SECOND"]}
          >
            Choose them in <a href={link("/runs")}>the list of runs</a> to see what you changed, and what that did.
          </Empty>
        </Card>
      </Page>
    );
  }
  const actions = (
    <>
      <Switch name="same" label="Also equal settings" />
      <Switch name="values" label="Values of variables" />
      <button type="button" onClick={sides.reload}>
        Refresh
      </button>
    </>
  );
  return (
    <Page title={`Compare ${plural(names.length, "run")}`} about="What you changed, and what that did" actions={actions}>
      <Show of={sides}>
        {(all) => {
          const curves = all.flatMap((side, paint) =>
            side.curves && Object.keys(side.curves.metrics).length ? [{ ...side.curves, paint }] : [],
          );
          return (
            <>
              {all.some(({ run }) => run && run.count > 1) && (
                <Notice>Of an array, metrics, attempts, CPU time and memory are those of its first element.</Notice>
              )}
              <Card>
                <Differences sides={all} />
              </Card>
              {curves.length > 0 && <MetricCharts runs={curves} />}
            </>
          );
        }}
      </Show>
    </Page>
  );
}

function groupsOf(sides: Side[]): [string, Row[]][] {
  const rowsOf = (maps: Record<string, string | number>[]): Row[] =>
    [...new Set(maps.flatMap(Object.keys))].sort().map((title) => ({ title, values: maps.map((map) => map[title]) }));
  const differing = (rows: Row[]) =>
    rows.filter(({ values }) => param("same") || new Set(values.filter((_, at) => sides[at]?.run)).size > 1);
  const each = (
    title: string,
    format: Row["format"],
    value: (run: Schema<"RunDetails">) => number | string | null | undefined,
  ): Row => ({
    title,
    format,
    values: sides.map(({ run }) => (run && value(run)) ?? undefined),
  });
  const lasts = sides.map(({ tracked }) =>
    Object.fromEntries(Object.entries(tracked?.metrics ?? {}).map(([key, { last }]) => [key, Number(last)])),
  );
  const settings = sides.map(({ run, tracked }) => {
    const { name: _name, display_name: _shown, ...job } = flatten(run?.job);
    return { ...job, ...flatten(tracked?.params, "parameter") };
  });
  const efforts = [
    each("Result", undefined, (run) => run.result),
    each("Waited", duration, (run) => run.started_at && between(run.submitted_at, run.started_at)),
    each("Took", duration, (run) => between(run.started_at, run.ended_at)),
    each("CPU time", duration, (run) => run.attempts.at(-1)?.cpu_seconds),
    each(
      "Peak memory",
      (mib) => bytes(mib * 2 ** 20),
      (run) => run.attempts.at(-1)?.max_rss_mib,
    ),
    each("Attempts", figure, (run) => run.attempts.length),
    each("Evictions", figure, (run) => run.evictions),
    each("Cost", money, (run) => run.cost?.total),
  ];
  return [
    ["Metrics, last value", rowsOf(lasts)],
    [param("same") ? "Settings" : "Settings that differ", differing(rowsOf(settings))],
    ["Time and cost", efforts.filter(({ values }) => values.some((value) => value !== undefined))],
  ];
}

function Cell({ row: { title, values, format = figure }, at, base }: { row: Row; at: number; base: number }) {
  const [value, baseline] = [values[at], values[base]];
  if (value === undefined) return <span class="muted">none</span>;
  if (at !== base && value === baseline) return <span class="muted">Same as baseline</span>;
  if (typeof value === "string") return isVariable(title) && !param("values") ? "••••••" : <UserText text={value} />;
  const change = at !== base && typeof baseline === "number" ? value - baseline : Number.NaN;
  const sign = change < 0 ? "−" : "+";
  const share = Math.abs((100 * change) / Number(baseline));
  return (
    <>
      {format(value)}{" "}
      {Number.isFinite(change) && format(value) !== format(Number(baseline)) && (
        <span class="tag">
          {sign}
          {format(Math.abs(change))}
          {share >= 0.5 && share < 1000 && ` (${sign}${Math.round(share)} %)`}
        </span>
      )}
    </>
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
            {sides.map(({ name, run, missing }, at) => (
              <th key={name} scope="col">
                <div class="stack">
                  <strong>
                    <Swatch paint={at} />
                    {run ? <RunLink name={name}>{run.display_name}</RunLink> : visible(name)}
                  </strong>
                  {run?.display_name && visible(name)}
                  <span class="row">
                    {run ? <RunBadge state={run.state} /> : missing}
                    {run &&
                      (at === base ? (
                        <span class="tag">Baseline</span>
                      ) : (
                        <a href={changed({ baseline: name })}>Make it the baseline</a>
                      ))}
                  </span>
                </div>
              </th>
            ))}
          </tr>
        </thead>
        {groupsOf(sides).map(([title, rows]) => (
          <tbody key={title}>
            <tr>
              <th scope="rowgroup" colSpan={sides.length + 1}>
                {title}
                {rows.length === 0 && ": none"}
              </th>
            </tr>
            {rows.map((row) => (
              <tr key={row.title}>
                <th scope="row">{visible(row.title)}</th>
                {sides.map(({ name, run }, at) => (
                  <td key={name} class="text">
                    {run && <Cell row={row} at={at} base={base} />}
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
