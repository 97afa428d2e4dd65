import {
  bytes,
  Card,
  Chart,
  Choice,
  Empty,
  Facts,
  figure,
  get,
  hasEnded,
  type Paged,
  param,
  route,
  type Schema,
  Search,
  type Series,
  Show,
  Switch,
  useGet,
  useLoad,
} from "../../parts";
import { type Readings, seriesOf } from "./cells";

const MOST_CHARTS = 24;

export type Curves = { name: string; paint?: number; metrics: Schema<"MetricHistories">["metrics"] };

export async function curvesOf(name: string, workspace: string | undefined, signal: AbortSignal): Promise<Curves> {
  const { metrics } = await get<Schema<"MetricHistories">>(
    route`/tracked-runs/${name}/metrics`,
    { workspace, max_points: 400 },
    signal,
  );
  return { name, metrics };
}

/** A chart for each metric, with a line for each run. */
export function MetricCharts({ runs }: { runs: Curves[] }) {
  const wanted = param("metric")?.toLowerCase() ?? "";
  const keys = [...new Set(runs.flatMap(({ metrics }) => Object.keys(metrics)))]
    .filter((key) => key.toLowerCase().includes(wanted))
    .sort();
  const byTime = param("x") === "time";
  const lineOf = ({ name, paint, metrics }: Curves, key: string): Series[] => {
    const points = metrics[key] ?? [];
    const began = Math.min(...points.map((point) => point.time_ms));
    const placed = points.map((point): [number, number] => [
      byTime ? (point.time_ms - began) / 1000 : point.step,
      Number(point.value),
    ]);
    return points.length ? [{ name, paint, points: placed.sort((a, b) => a[0] - b[0]) }] : [];
  };
  return (
    <>
      <div class="row filters">
        <Search name="metric" label="Search metrics" />
        <Choice
          name="x"
          label="Horizontal axis"
          options={[
            ["", "By step"],
            ["time", "By seconds"],
          ]}
        />
        <Switch name="log" label="Logarithmic" />
        {(keys.length > MOST_CHARTS || keys.length === 0) && (
          <span class="muted">
            {Math.min(keys.length, MOST_CHARTS)} of {keys.length} metrics that fit are drawn.
          </span>
        )}
      </div>
      <div class="columns">
        {keys.slice(0, MOST_CHARTS).map((key) => {
          const series = runs.flatMap((run) => lineOf(run, key));
          return (
            <Card
              key={key}
              title={key}
              actions={
                runs.length === 1 && (
                  <span class="muted">
                    last <b>{figure(series[0]?.points.at(-1)?.[1] ?? 0)}</b>
                  </span>
                )
              }
            >
              <Chart label={key} series={series} x={byTime ? "second" : "step"} log={!!param("log")} />
            </Card>
          );
        })}
      </div>
    </>
  );
}

const mib = (amount: number) => bytes(amount * 2 ** 20);
const USES: [key: string, title: string, format: (y: number) => string][] = [
  ["vcpu", "CPU, in vCPU", figure],
  ["memory_mib", "Memory", mib],
  ["gpu_percent", "GPU load", (percent) => `${figure(percent)} %`],
  ["gpu_memory_mib", "GPU memory", mib],
];

export function Metrics({ run }: { run: Schema<"RunDetails"> }) {
  const name = run.count > 1 ? `${run.name}[${run.element}]` : run.name;
  const pace = { live: hasEnded(run.state) ? 30 : 3, every: hasEnded(run.state) ? undefined : 5 };
  const curves = useLoad(`${name} ${run.state}`, (signal) => curvesOf(name, run.workspace, signal), pace);
  const params =
    useGet<Paged<Schema<"TrackedRun">>>("/tracked-runs", { workspace: run.workspace, runs: name }, pace).data?.items[0]?.params ??
    {};
  const use = useGet<Readings>(route`/runs/${run.name}/series`, { workspace: run.workspace, element: run.element }, pace);
  return (
    <>
      <Show of={curves}>
        {(own) =>
          Object.keys(own.metrics).length > 0 ? (
            <MetricCharts runs={[own]} />
          ) : (
            <Card>
              <Empty title="It has logged no metric" commands={["tidegate metric loss=0.3 --step 1"]}>
                A run logs with MLflow, with TensorBoard's files, or with this command.
              </Empty>
            </Card>
          )
        }
      </Show>
      {Object.keys(params).length > 0 && (
        <Card title="Parameters">
          <Facts items={Object.entries(params)} />
        </Card>
      )}
      <h2>What it uses</h2>
      <Show of={use}>
        {(readings) => {
          const measured = USES.filter(([key]) => readings.values[key]?.some((value) => value !== null));
          return measured.length === 0 ? (
            <p class="muted">
              There is no reading. CPU, memory and GPUs are read while a run is on a node, and a short run ends before the first
              reading.
            </p>
          ) : (
            <div class="columns">
              {measured.map(([key, title, format]) => (
                <Card key={key} title={title}>
                  <Chart label={title} kind="area" height={160} format={format} series={[seriesOf(readings, key, title, 2)]} />
                </Card>
              ))}
            </div>
          );
        }}
      </Show>
    </>
  );
}
