// A table of jobs and tracked runs with their metrics and parameters, next to the curves of the selected runs. The view
// is stored in the URL.
import {
  Badge,
  Card,
  type Column,
  Empty,
  escapeInvisible,
  figure,
  Icon,
  link,
  linkWithParams,
  Notice,
  type Paged,
  Pager,
  param,
  parameterText,
  plural,
  RUN_TONES,
  route,
  type Schema,
  Search,
  Show,
  Swatch,
  Switch,
  setParams,
  Table,
  Time,
  useGet,
  useLoad,
  workspace,
} from "../../parts";
import { formatRunDuration, MAX_COMPARED } from "../run/cells";
import { groupRows } from "../run/groups";
import { Charts } from "./Charts";
import { ColumnPicker, Filter } from "./controls";
import {
  defaultColumns,
  defaultStatistic,
  entry,
  joinList,
  KIND_TITLES,
  keyText,
  parseKey,
  type RunKey,
  splitList,
} from "./keys";
import {
  type ChartedRun,
  findRuns,
  MAX_CHARTED,
  quotedPattern,
  runLink,
  runName,
  runReference,
  runState,
  runTimes,
  runTitle,
  type TrackedRun,
  TrackedState,
  toChartedRuns,
  useKept,
} from "./runs";

type Keys = Schema<"TrackedRunKeys">;

/** The number of rows that are charted while none is selected. */
const CHARTED_BY_DEFAULT = 5;

const selection = () => splitList(param("runs"));
const sortKey = () => parseKey(param("sort")?.replace(/^-/, "") ?? "");

function filterText(): string | undefined {
  const where = param("where");
  if (!param("text")) return where;
  const byName = `name ILIKE ${quotedPattern(`%${param("text")}%`)}`;
  return where ? `${byName} AND (${where})` : byName;
}

/** The chosen or default columns, which always include the sort column. */
function chooseColumns(keys?: Keys): RunKey[] {
  const named = splitList(param("columns")).flatMap((text) => parseKey(text) ?? []);
  const columns = param("columns") || !keys ? named : defaultColumns(keys);
  const sorted = sortKey();
  return sorted && !columns.map(keyText).includes(keyText(sorted)) ? [sorted, ...columns] : columns;
}

/** Shows the runs of `experiment`, or by default those of the whole workspace. */
export function Results({ experiment }: { experiment?: string }) {
  const scope = { workspace: workspace.value, experiment };
  const filter = filterText();
  const order = param("sort")?.replace(/^-(.*)/s, "$1 DESC");
  const query = { ...scope, filter, order_by: order, cursor: param("cursor"), limit: MAX_CHARTED };
  const page = useKept(useGet<Paged<TrackedRun>>("/tracked-runs", query, { live: 5 }));
  // Choose the default columns from all runs, so that filtering by a parameter does not remove its column.
  const allKeys = useGet<Keys>("/tracked-runs:keys", scope, { live: 10 });
  const filteredKeys = useGet<Keys>(filter ? "/tracked-runs:keys" : undefined, { ...scope, filter }, { live: 10 });
  const keys = filter ? filteredKeys.data : allKeys.data;
  const offered = keys?.total ? keys : allKeys.data;
  const columns = chooseColumns(allKeys.data);
  return (
    <>
      <div class="row filters">
        <Search name="text" label="Search by name" />
        <Filter keys={offered} isWrong={page.error?.status === 400} />
        {offered && <ColumnPicker keys={offered} columns={columns} />}
        <Switch name="table" label="Hide charts" keepsPage />
      </div>
      <Show of={allKeys}>
        {() => (
          <Show of={page}>
            {(found) =>
              found.items.length === 0 ? (
                <NoRuns isFiltered={!!filter || !!param("cursor")} />
              ) : (
                <Panes page={found} total={keys?.total} columns={columns} isBusy={page.isBusy} experiment={experiment} />
              )
            }
          </Show>
        )}
      </Show>
    </>
  );
}

function NoRuns({ isFiltered }: { isFiltered: boolean }) {
  return (
    <Card>
      {isFiltered ? (
        <Empty title="No runs match these filters">
          <a href={linkWithParams({ where: undefined, text: undefined, cursor: undefined })}>Clear filters</a>
        </Empty>
      ) : (
        <Empty title="No runs yet">Jobs appear here, and so do runs that you log with MLflow.</Empty>
      )}
    </Card>
  );
}

type PanesProps = { page: Paged<TrackedRun>; total?: number; columns: RunKey[]; isBusy: boolean; experiment?: string };

function Panes({ page, total, columns, isBusy, experiment }: PanesProps) {
  const selected = selection().slice(0, MAX_CHARTED);
  // Runs stay selected when paging or filtering hides their rows, so those are fetched separately.
  const offPage = selected.filter((reference) => !page.items.some((run) => runReference(run) === reference));
  // A sweep is shown above its trials, so fetch it even if it is on a later page. A list sorted by a column is not
  // grouped.
  const isGrouped = !param("sort");
  const sweeps = new Set(page.items.flatMap(({ sweep }) => (isGrouped && sweep) || []));
  const absentSweeps = [...sweeps].filter((sweep) => !page.items.some((run) => runReference(run) === sweep));
  const wanted = [...new Set([...offPage, ...absentSweeps])];
  const fetcher = async (signal: AbortSignal) => {
    const found = await findRuns(wanted, signal);
    return new Map(wanted.map((reference, index) => [reference, found[index]]));
  };
  const others = useKept(useLoad(wanted.join(), fetcher, { live: wanted.length > 0 && 5 }));
  const find = (reference: string) => page.items.find((run) => runReference(run) === reference) ?? others.data?.get(reference);
  const firstRows = page.items.filter((run) => Object.keys(run.metrics).length > 0).slice(0, CHARTED_BY_DEFAULT);
  const findCharted = (reference: string) => {
    const trials = page.items.filter(({ sweep }) => sweep === reference);
    return trials.length > 0 ? trials : find(reference);
  };
  const runs = toChartedRuns(selected.length > 0 ? selected.flatMap(findCharted) : firstRows).slice(0, MAX_CHARTED);
  const rows = [...page.items, ...absentSweeps.flatMap((sweep) => find(sweep) ?? [])];
  const gone = offPage.filter((reference) => others.data?.has(reference) && !find(reference));
  const hasCharts = !param("table");
  return (
    <div class={hasCharts ? "results with-charts" : "results"}>
      <div class="stack" aria-busy={isBusy}>
        <Card title={total === undefined ? "Runs" : plural(total, "run")} actions={<SelectionActions />}>
          <RunsTable
            runs={rows}
            isGrouped={isGrouped}
            columns={columns}
            charted={hasCharts ? runs : []}
            experiment={experiment}
          />
        </Card>
        <Pager shown={page.items.length} total={total} next={page.next_cursor} />
      </div>
      {hasCharts && (
        <section class="stack" aria-label="Charts">
          {gone.length > 0 && (
            <Notice tone="warn">These selected runs no longer exist: {escapeInvisible(gone.join(", "))}</Notice>
          )}
          {selection().length > MAX_CHARTED && <Notice>The charts show the first {MAX_CHARTED} selected runs.</Notice>}
          <Show of={others}>{() => <Charts runs={runs} main={sortKey()?.name} batch={6} />}</Show>
        </section>
      )}
    </div>
  );
}

function SelectionActions() {
  const selected = selection();
  if (selected.length === 0) return <small>Select runs to chart or compare them</small>;
  return (
    <>
      <span class="muted">{selected.length} selected</span>
      <button type="button" class="plain" onClick={() => setParams({ runs: undefined })}>
        Clear
      </button>
      {selected.length > MAX_COMPARED && <small>Compare takes up to {MAX_COMPARED} runs</small>}
      {selected.length > 1 && selected.length <= MAX_COMPARED && (
        <a class="button primary" href={link("/compare", { runs: selected.join(), smooth: param("smooth"), log: param("log") })}>
          Compare
        </a>
      )}
    </>
  );
}

function valueColumn(key: RunKey): Column<TrackedRun> {
  const { kind, name } = key;
  const heading = { title: name, note: KIND_TITLES[kind], sort: keyText(key) };
  if (kind === "params" || kind === "tags") {
    return { ...heading, cell: (run) => <LoggedText text={entry(run[kind], name)} /> };
  }
  const cell = (run: TrackedRun) => {
    const summary = entry(run.metrics, name);
    if (!summary) return <span class="muted">–</span>;
    const hasDiverged = kind !== "last" && !Number.isFinite(Number(summary.last));
    return (
      <>
        {hasDiverged && <Badge tone="warn">Last: {String(summary.last)}</Badge>}
        {hasDiverged && " "}
        <span title={String(summary[kind])}>{figure(Number(summary[kind]))}</span>
      </>
    );
  };
  return { ...heading, kind: "number", cell, descendingFirst: (kind === "last" ? defaultStatistic(name) : kind) === "max" };
}

function LoggedText({ text }: { text?: string }) {
  if (text === undefined) return <span class="muted">–</span>;
  return (
    <span class="clip logged" title={escapeInvisible(text)}>
      {parameterText(text.slice(0, 100))}
    </span>
  );
}

type TableProps = { runs: TrackedRun[]; isGrouped: boolean; columns: RunKey[]; charted: ChartedRun[]; experiment?: string };

function RunsTable({ runs, isGrouped, columns, charted, experiment }: TableProps) {
  const { rows, isNested } = groupRows(runs, runReference, ({ sweep }) => (isGrouped && sweep) || undefined);
  const name = (run: TrackedRun) => {
    const paint = charted.find((line) => line.run.id === run.id)?.paint;
    const tone = RUN_TONES[runState(run)];
    return (
      <span class={isNested(run) ? "run-name nested" : "run-name"}>
        <Swatch paint={paint} />
        <a class="clip" href={runLink(run)} title={escapeInvisible(runTitle(run))}>
          {escapeInvisible(runTitle(run))}
        </a>
        {runs.some(({ sweep }) => sweep === runReference(run)) && <span class="tag">sweep</span>}
        {/* The column of states is often scrolled out of view. */}
        {runState(run) !== "Completed" && (
          <span data-tone={tone}>
            <Icon name={tone} />
          </span>
        )}
      </span>
    );
  };
  const select = (keys: Set<string>) => setParams({ runs: joinList([...keys]) }, { replace: true });
  const state: Column<TrackedRun> = { title: "State", sort: "status", cell: (run) => <TrackedState run={run} /> };
  return (
    <Table
      label="Runs with their metrics and parameters"
      rows={rows}
      rowKey={runReference}
      sorted="-start_time"
      selection={{ keys: new Set(selection()), set: select, name: runName }}
      columns={[
        { title: "Run", kind: "name", sort: "name", cell: name },
        ...columns.map(valueColumn),
        state,
        !experiment && {
          title: "Experiment",
          kind: "name",
          sort: "experiment",
          cell: (run) => <a href={link(route`/experiments/${run.experiment}`)}>{escapeInvisible(run.experiment)}</a>,
        },
        new Set(rows.map((run) => run.user)).size > 1 && { title: "Owner", cell: (run) => run.user },
        {
          title: "Started",
          sort: "start_time",
          descendingFirst: true,
          cell: (run) => runState(run) !== "Queued" && <Time at={run.started} />,
        },
        { title: "Duration", sort: "duration", kind: "number", cell: (run) => formatRunDuration(runTimes(run)) },
      ]}
    />
  );
}
