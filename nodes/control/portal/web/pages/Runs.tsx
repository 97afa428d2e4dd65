// The list of jobs, and the tab that lists jobs together with tracked runs.
import { useMemo, useState } from "preact/hooks";
import { lazyView } from "../frame/later";
import {
  Card,
  Chips,
  Choice,
  clock,
  Empty,
  escapeInvisible,
  Failure,
  get,
  link,
  linkWithParams,
  money,
  Page,
  type Paged,
  Pager,
  param,
  plural,
  type Query,
  Redirect,
  route,
  type Schema,
  Search,
  Show,
  Switch,
  Table,
  Time,
  useGet,
  useLoad,
  withQuery,
  workspace,
  workspaceColumn,
} from "../parts";
import {
  Cause,
  CommandLine,
  formatRunDuration,
  nameColumn,
  ON_NODES,
  Progress,
  type RunCounts,
  type RunRow,
  runKey,
  stateColumn,
  WaitReason,
} from "./run/cells";
import { groupRows } from "./run/groups";

const FILTERS = ["state", "text", "pool", "since", "mine", "children", "experiment", "owner", "team", "tag"];
const GROUPS = { All: "", Queued: "Queued", Running: ON_NODES, Completed: "Completed", Failed: "Failed", Canceled: "Canceled" };

const Results = lazyView("Results");
const Selection = lazyView("Selection");

const byNames = (names: string): Query => ({ workspace: workspace.value, names, children: true, limit: 1000 });

/** Rows keep their places: one that no longer matches stays, and new ones wait until they are asked for. */
function useSteadyRows(query: Query) {
  const [round, setRound] = useState(0);
  const key = withQuery("", { ...query, round });
  const first = useMemo(() => ({ page: undefined as Paged<RunRow> | undefined }), [key]);
  const fetcher = async (signal: AbortSignal) => {
    const fresh = await get<Paged<RunRow>>("/runs", query, signal);
    if (!first.page?.items.length) first.page = fresh;
    const shown = new Set(first.page.items.map(runKey));
    const matching = new Set(fresh.items.map(runKey));
    const names = first.page.items.flatMap((run) => (matching.has(runKey(run)) ? [] : [run.name])).join();
    const others = names ? (await get<Paged<RunRow>>("/runs", byNames(names), signal)).items : [];
    const known = new Map([...others, ...fresh.items].map((run) => [runKey(run), run]));
    const rows = [...shown].flatMap((name) => known.get(name) ?? []);
    return { rows, next: first.page.next_cursor, added: fresh.items.filter((run) => !shown.has(runKey(run))).length };
  };
  return [useLoad(key, fetcher, { every: 15 }), () => setRound(round + 1)] as const;
}

/** The last errors of the failed rows. They come from logs, so they are only read again when other runs have failed. */
function useLastErrors(rows: RunRow[]) {
  const failed = rows.filter((run) => run.state === "Failed" && run.exit_code != null);
  const query = { ...byNames(failed.map((run) => run.name).join()), last_errors: true };
  const key = failed.map((run) => `${runKey(run)} ${run.ended_at}`).join() || undefined;
  return useLoad(key, (signal) => get<Paged<RunRow>>("/runs", query, signal), { live: false });
}

/** Fetches commands, wait reasons and costs separately, because they are slow to compute when the queue is long. */
function useDetails(rows: RunRow[]) {
  const query = { ...byNames(rows.map((run) => run.name).join()), details: true };
  const details = useGet<Paged<RunRow>>("/runs", query, { live: 5, every: 15 });
  const known = new Map(details.data?.items.map((run) => [runKey(run), run]));
  const errors = useLastErrors(rows);
  const detailed = rows.map((run): RunRow => {
    const { command, command_inputs, steps, wait_reason, starts_in_ms, total_cost } = known.get(runKey(run)) ?? {};
    const last_error = errors.data?.items.find((other) => runKey(other) === runKey(run))?.last_error;
    return { ...run, command, command_inputs, steps, wait_reason, starts_in_ms, total_cost, last_error };
  });
  return [detailed, details.error ? details : errors] as const;
}

/** The tabs have different orders and filters, so only the experiment and the search carry over. */
const tabLink = (tab: string) => link("/runs", { tab, experiment: param("experiment"), text: param("text") });

function RunTabs() {
  const isMetrics = param("tab") === "metrics";
  return (
    <nav class="tabs" aria-label="Parts of this page">
      <a href={tabLink("jobs")} aria-current={isMetrics ? undefined : "true"}>
        Jobs
      </a>
      <a href={tabLink("metrics")} aria-current={isMetrics ? "true" : undefined}>
        Metrics and parameters
      </a>
    </nav>
  );
}

export function Runs() {
  if (param("tab") !== "metrics") return <Jobs />;
  const experiment = param("experiment");
  if (experiment) return <Redirect to={link(route`/experiments/${experiment}`, { text: param("text") })} />;
  return (
    <Page title="Runs" actions={<small>Jobs and MLflow runs in the workspace {workspace.value ?? "default"}</small>}>
      <RunTabs />
      <Results />
    </Page>
  );
}

/** The empty list. If there are MLflow runs but no jobs, it redirects to the tab that shows them. */
function NoJobs() {
  const mayRedirect = !param("tab") && !param("cursor") && FILTERS.every((name) => name === "experiment" || !param(name));
  const query = { workspace: workspace.value, experiment: param("experiment"), limit: 1 };
  const tracked = useGet<Paged<Schema<"TrackedRun">>>(mayRedirect ? "/tracked-runs" : undefined, query, { live: false });
  if (tracked.data?.items.length) return <Redirect to={tabLink("metrics")} />;
  return (
    <Card>
      {FILTERS.some(param) || param("cursor") ? (
        <Empty title="No jobs match these filters">
          <a href={link("/runs", { tab: "jobs" })}>Clear filters</a>, or <a href={tabLink("metrics")}>include MLflow runs</a>.
        </Empty>
      ) : (
        <Empty title="No jobs yet" commands={["tidegate submit -- python3 train.py"]}>
          In the directory of your program, submit a command or a job file.
        </Empty>
      )}
    </Card>
  );
}

function JobFilters({ counts }: { counts?: RunCounts }) {
  const pools = useGet<Paged<Schema<"PoolView">>>("/pools", { workspace: workspace.value }, { live: 30 }).data?.items ?? [];
  const inStates = (states: string) =>
    counts &&
    Object.entries(counts.states).reduce(
      (sum, [state, amount]) => sum + (!states || states.split(",").includes(state) ? amount : 0),
      0,
    );
  return (
    <>
      <Chips
        name="state"
        label="States"
        options={Object.entries(GROUPS).map(([text, states]) => [states, text, inStates(states)])}
      />
      <div class="row filters">
        <Search name="text" label="Search by name" />
        <Choice
          name="pool"
          label="Pool"
          options={[
            ["", "All pools"],
            ...[...new Set(pools.map(({ name }) => name))].map((name): [string, string] => [name, name]),
          ]}
        />
        <Choice
          name="since"
          label="Submitted"
          options={[
            ["", "Any time"],
            ["1h", "Last hour"],
            ["1d", "Last 24 hours"],
            ["7d", "Last 7 days"],
          ]}
        />
        <Switch name="mine" label="Mine" />
        <Switch name="children" label="Steps and trials" />
        {["experiment", "owner", "team", "tag"].filter(param).map((name) => (
          <a key={name} class="button" href={linkWithParams({ [name]: undefined, cursor: undefined })} title="Remove this filter">
            {name}: {escapeInvisible(param(name) ?? "")} ×
          </a>
        ))}
      </div>
    </>
  );
}

function Jobs() {
  const filter: Query = { workspace: workspace.value, ...Object.fromEntries(FILTERS.map((name) => [name, param(name)])) };
  const [list, showNew] = useSteadyRows({ ...filter, sort: param("sort"), cursor: param("cursor") });
  const counts = useGet<RunCounts>("/runs:counts", filter, { live: 2 }).data;
  // A selected run stays selected when another search hides it. The first one is the baseline of a comparison.
  const [picked, setPicked] = useState(new Map<string, RunRow>());
  const shown = new Map(list.data?.rows.map((run) => [runKey(run), run]));
  const selection = new Set(picked.keys());
  const findRun = (key: string) => shown.get(key) ?? picked.get(key) ?? [];
  const setSelection = (keys: Set<string>) => setPicked(new Map([...keys].flatMap(findRun).map((run) => [runKey(run), run])));
  const selected = [...selection].flatMap(findRun);
  const isWholePage = selection.size === shown.size && [...shown.keys()].every((key) => selection.has(key));
  const added = list.data?.added ?? 0;
  // Announce the count to screen readers at most every ten seconds.
  const announcement = useMemo(() => counts && plural(counts.total, "run"), [!counts, Math.floor(clock.value / 10_000)]);
  const newRunsLabel = added > 0 && `${added === 100 ? "100 or more new runs" : plural(added, "new run")}: show`;
  return (
    <Page
      title="Runs"
      actions={
        newRunsLabel && (
          <button type="button" class="primary" onClick={showNew}>
            {newRunsLabel}
          </button>
        )
      }
    >
      <p class="unseen" role="status">
        {announcement}
      </p>
      <RunTabs />
      <JobFilters counts={counts} />
      <Show of={list}>
        {({ rows, next }) =>
          rows.length === 0 ? (
            <NoJobs />
          ) : (
            <>
              <Card>
                <RunTable runs={rows} selection={{ keys: selection, set: setSelection }} />
              </Card>
              <Pager shown={rows.length} total={counts?.total} next={next} />
            </>
          )
        }
      </Show>
      {selected.length > 0 && (
        <Selection runs={selected} filter={filter} matching={isWholePage ? counts?.total : undefined} select={setSelection} />
      )}
    </Page>
  );
}

function RunTable({ runs, selection }: { runs: RunRow[]; selection: { keys: Set<string>; set: (keys: Set<string>) => void } }) {
  const [detailed, { error, reload }] = useDetails(runs);
  // Do not group runs under their parents when the list is sorted by a column.
  const parentKey = ({ workspace, parent }: RunRow) =>
    parent && !param("sort") ? runKey({ workspace, name: parent }) : undefined;
  const { rows, isNested } = groupRows(detailed, runKey, parentKey);
  const name = (run: RunRow) => (isNested(run) ? <span class="nested">{nameColumn.cell(run)}</span> : nameColumn.cell(run));
  const states = param("state")?.toLowerCase().split(",");
  const detail = (run: RunRow) => {
    if (run.state === "Queued" && run.wait_reason) return <WaitReason run={run} />;
    return run.state === "Failed" && run.count === 1 && !run.children ? <Cause run={run} /> : <Progress run={run} />;
  };
  const summary = (run: RunRow) => (
    <span class="muted">
      {run.command && <CommandLine run={run} />}
      {detail(run)}
    </span>
  );
  return (
    <>
      {error && !error.isTransient && <Failure error={error} retry={reload} />}
      <Table
        label="Runs"
        rows={rows}
        rowKey={runKey}
        sorted="-submitted"
        selection={{ ...selection, name: (run) => run.name }}
        faded={(run) => !!states && !states.includes(run.state.toLowerCase())}
        columns={[
          { ...nameColumn, sort: "name", cell: name },
          workspaceColumn(rows),
          stateColumn,
          { title: "Command and status", kind: "text", minor: true, cell: summary },
          {
            title: "Experiment",
            kind: "name",
            minor: true,
            cell: (run) => (
              <a class="quiet" href={linkWithParams({ experiment: run.experiment, cursor: undefined })}>
                {escapeInvisible(run.experiment)}
              </a>
            ),
          },
          { title: "Pool", minor: true, cell: (run) => run.pool },
          rows.some((run) => run.gpus) && { title: "GPUs", kind: "number", cell: (run) => run.gpus },
          new Set(rows.map((run) => run.owner)).size > 1 && { title: "Owner", minor: true, cell: (run) => run.owner },
          { title: "Submitted", sort: "submitted", minor: true, cell: (run) => <Time at={run.submitted_at} /> },
          { title: "Duration", sort: "took", kind: "number", minor: true, cell: formatRunDuration },
          rows.some((run) => run.total_cost != null) && {
            title: "Cost",
            sort: "cost",
            kind: "number",
            minor: true,
            cell: (run) => run.total_cost != null && money(run.total_cost),
          },
        ]}
      />
    </>
  );
}
