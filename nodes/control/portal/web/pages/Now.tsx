// The overview page, which shows running, queued and failed runs.
import { lazyView } from "../frame/later";
import {
  Card,
  Chart,
  Command,
  count,
  duration,
  Empty,
  get,
  link,
  Notice,
  Page,
  type Paged,
  route,
  type Schema,
  Sentence,
  Show,
  Stat,
  Table,
  Time,
  useGet,
  useLoad,
  user,
  workspace,
} from "../parts";
import {
  buildSeries,
  Cause,
  formatRunDuration,
  nameColumn,
  ON_NODES,
  Progress,
  type Readings,
  type RunCounts,
  type RunRow,
  runKey,
  secondsBetween,
  WaitReason,
} from "./run/cells";
import { SESSION_COMMAND, useNotebooks } from "./start/OpenLinks";

/** A controller that is more log entries behind the leader gets a warning. */
const MAX_NORMAL_LAG = 1000;
const FIRST_STEPS = [
  "tidegate submit --name hello -- echo hello",
  "tidegate logs -f hello",
  "tidegate submit --array 1-8 -- 'sleep 20'",
];

const LabOverview = lazyView("LabOverview");
const OwnSessions = lazyView("OwnSessions");

export function Now() {
  const gpus = useGet<Paged<Schema<"GpuView">>>("/gpus", { workspace: workspace.value, limit: 1 }, { live: 10 });
  const status = useGet<Schema<"StatusView">>("/status", {}, { every: 10 });
  const hasNotebooks = useNotebooks().data?.notebooks;
  const isLab = !!gpus.data?.items.length;
  // A run has one place on this page, and so one reason. The viewer's own come first.
  const isShownAbove = (run: RunRow) =>
    run.owner === user.value?.name &&
    (isLab || (!!hasNotebooks && run.state === "Queued" && !!run.command?.includes(SESSION_COMMAND)));
  return (
    <Page title="Overview" about="What is running, what is queued and why, and what has failed">
      <Show of={status}>
        {(cluster) => (
          <>
            <Troubles status={cluster} />
            {hasNotebooks && <OwnSessions />}
            <Show of={gpus}>{() => isLab && <LabOverview />}</Show>
            {isLab && <h2>All runs</h2>}
            <Figures status={cluster} />
            {cluster.open_runs + cluster.ended_runs > 0 ? (
              (gpus.data || gpus.error) && <Activity isLab={isLab} isShownAbove={isShownAbove} />
            ) : (
              <Card>
                <Empty title="No runs yet" commands={FIRST_STEPS}>
                  In the directory of your program, submit a command. It appears here at once.
                </Empty>
              </Card>
            )}
          </>
        )}
      </Show>
    </Page>
  );
}

function Troubles({ status }: { status: Schema<"StatusView"> }) {
  const troubles = status.controllers.flatMap(({ id, heard, lag }) => {
    if (heard === false) return [`Controller c${id} is unreachable.`];
    return lag && lag > MAX_NORMAL_LAG ? [`Controller c${id} is ${count(lag)} entries behind.`] : [];
  });
  return (
    <>
      {troubles.length > 0 && (
        <Notice tone="warn">
          {troubles.join(" ")}
          <Command text="tidegate controller list" />
        </Notice>
      )}
      {status.refusing && (
        <Notice tone="bad">
          New runs are refused: <Sentence text={status.refusing} />
        </Notice>
      )}
      {status.draining && <Notice tone="warn">The cluster is draining, so no new runs start.</Notice>}
    </>
  );
}

function Figures({ status }: { status: Schema<"StatusView"> }) {
  const scope = { workspace: workspace.value };
  const all = useGet<RunCounts>("/runs:counts", { ...scope, state: `Queued,${ON_NODES}` }, { live: 2 }).data;
  const day = useGet<RunCounts>("/runs:counts", { ...scope, since: "1d" }, { live: 5 }).data?.states;
  const shown = (known: unknown, value = 0) => (known ? count(value) : "–");
  const queued = all?.states.Queued ?? 0;
  const started = (all?.total ?? 0) - queued;
  // An array or sweep counts as one run, so also show the total number of commands if that is higher.
  const commands = (amount: number, runs: number) =>
    all && !workspace.value && amount > runs && `${count(amount)} commands in all`;
  const { running, idle, coming, unusable } = status.nodes;
  const others = [coming && `${count(coming)} booting`, unusable && `${count(unusable)} unusable`];
  return (
    <div class="stats figures">
      <Stat
        label="Running"
        value={shown(all, started)}
        note={commands(status.running_elements, started)}
        href={link("/runs", { state: ON_NODES })}
      />
      <Stat
        label="Queued"
        value={shown(all, queued)}
        note={commands(status.queued_elements, queued)}
        href={link("/runs", { state: "Queued" })}
      />
      <Stat
        label="Completed"
        value={shown(day, day?.Completed)}
        note="in the last 24 hours"
        href={link("/runs", { state: "Completed", since: "1d" })}
      />
      <Stat
        label="Failed"
        value={shown(day, day?.Failed)}
        note="in the last 24 hours"
        tone={day?.Failed ? "bad" : undefined}
        href={link("/runs", { state: "Failed", since: "1d" })}
      />
      <Stat
        label={workspace.value ? "Busy nodes, all workspaces" : "Busy nodes"}
        value={count(running)}
        note={[`${count(idle)} idle`, ...others].filter(Boolean).join(", ")}
        href={link("/nodes")}
      />
    </div>
  );
}

type ListProps = { isLab: boolean; isShownAbove: (run: RunRow) => boolean };

const viewAll = (path: string, state?: string) => <a href={link(path, { state })}>View all</a>;

/** In a lab, the cards above already show what runs, and how full the machines are. */
function Activity(props: ListProps) {
  if (props.isLab) {
    return (
      <>
        <Queue {...props} />
        <Failures {...props} />
      </>
    );
  }
  return (
    <>
      <Queue {...props} />
      <div class="columns">
        <div class="stack wide">
          <Running />
          <Failures {...props} />
        </div>
        <div class="stack wide">
          <LastDay />
          <BusiestPools />
        </div>
      </div>
    </>
  );
}

function Queue({ isLab, isShownAbove }: ListProps) {
  const query = { workspace: workspace.value, details: true, state: "Queued", sort: "submitted", limit: 20 };
  // However many of the viewer's own runs are ahead, find those of others first, and explain only them.
  const loadOthers = async (signal: AbortSignal) => {
    const { items } = await get<Paged<RunRow>>("/runs", { ...query, details: false, limit: 1000 }, signal);
    const names = items.flatMap((run) => (run.owner === user.value?.name ? [] : run.name)).slice(0, 5);
    return names.length > 0 ? get<Paged<RunRow>>("/runs", { ...query, names: names.join() }, signal) : { items };
  };
  const waiting = useLoad(`${isLab}`, isLab ? loadOthers : (signal) => get<Paged<RunRow>>("/runs", query, signal), { live: 2 });
  const title = isLab ? "Others in the queue" : "Longest in the queue";
  return (
    <Card title={title} actions={viewAll("/runs", "Queued")}>
      <Show of={waiting}>
        {({ items }) => {
          const rows = items.filter((run) => !isShownAbove(run)).slice(0, isLab ? 5 : 10);
          if (rows.length === 0)
            return <p class="muted">{items.length > 0 ? "Your runs have waited the longest." : "No runs are queued."}</p>;
          return (
            <Table
              label={title}
              rows={rows}
              rowKey={runKey}
              columns={[
                nameColumn,
                { title: "Reason", kind: "text", cell: (run) => <WaitReason run={run} isBrief={isLab} /> },
                isLab
                  ? { title: "User", minor: true, cell: (run) => run.owner }
                  : { title: "Pool", minor: true, cell: (run) => run.pool },
                {
                  title: "Queued for",
                  kind: "number",
                  minor: true,
                  cell: (run) => duration(secondsBetween(run.submitted_at) ?? 0),
                },
              ]}
            />
          );
        }}
      </Show>
    </Card>
  );
}

function Failures({ isLab, isShownAbove }: ListProps) {
  const query = { workspace: workspace.value, details: true, state: "Failed", last_errors: true, limit: isLab ? 15 : 5 };
  const failed = useGet<Paged<RunRow>>("/runs", query, { live: 3 });
  const title = isLab ? "Recent failures of others" : "Recent failures";
  return (
    <Card title={title} actions={viewAll("/runs", "Failed")}>
      <Show of={failed}>
        {({ items }) => {
          const rows = items.filter((run) => !isShownAbove(run)).slice(0, 5);
          if (rows.length === 0)
            return <p class="muted">{items.length > 0 ? "The latest failures are all yours." : "No run has failed."}</p>;
          return (
            <Table
              label={title}
              rows={rows}
              rowKey={runKey}
              columns={[
                nameColumn,
                { title: "Cause", kind: "text", cell: (run) => <Cause run={run} /> },
                { title: "Ended", kind: "number", minor: true, cell: (run) => <Time at={run.ended_at} /> },
              ]}
            />
          );
        }}
      </Show>
    </Card>
  );
}

function Running() {
  const query = { workspace: workspace.value, details: true, state: ON_NODES, limit: 5 };
  const running = useGet<Paged<RunRow>>("/runs", query, { every: 10 });
  return (
    <Card title="Running" actions={viewAll("/runs", ON_NODES)}>
      <Show of={running}>
        {({ items }) =>
          items.length === 0 ? (
            <p class="muted">Nothing is running.</p>
          ) : (
            <Table
              label="Running"
              rows={items}
              rowKey={runKey}
              columns={[
                nameColumn,
                { title: "Progress", kind: "text", cell: (run) => <Progress run={run} /> },
                { title: "Duration", kind: "number", cell: formatRunDuration },
              ]}
            />
          )
        }
      </Show>
    </Card>
  );
}

function LastDay() {
  const day = useGet<Readings>("/series", { workspace: workspace.value, since: "24h" }, { live: false, every: 60 });
  return (
    <Card title="Commands in the last 24 hours">
      <Show of={day}>
        {(readings) =>
          readings.values.queued?.some((value) => value !== null) ? (
            <Chart
              label="Running and queued commands"
              kind="area"
              series={[buildSeries(readings, "running", "Running", "busy"), buildSeries(readings, "queued", "Queued", "wait")]}
            />
          ) : (
            <p class="muted">The first reading comes within a minute.</p>
          )
        }
      </Show>
    </Card>
  );
}

function BusiestPools() {
  const pools = useGet<Paged<Schema<"PoolView">>>("/pools", { workspace: workspace.value }, { live: 2 });
  return (
    <Card title="Pools with the longest queues" actions={viewAll("/pools")}>
      <Show of={pools}>
        {({ items }) => (
          <Table
            label="Pools"
            rows={items.toSorted((a, b) => b.queued_elements - a.queued_elements).slice(0, 5)}
            rowKey={runKey}
            columns={[
              {
                title: "Pool",
                kind: "name",
                cell: (pool) => <a href={link(route`/pools/${pool.name}`, { workspace: pool.workspace })}>{pool.name}</a>,
              },
              { title: "Queued", kind: "number", cell: (pool) => count(pool.queued_elements) },
              {
                title: "Busy nodes",
                kind: "number",
                cell: (pool) => `${count(pool.nodes.running)} of ${count(pool.max_instances)}`,
              },
              { title: "Evictions", kind: "number", minor: true, cell: (pool) => count(pool.evictions ?? 0) },
            ]}
          />
        )}
      </Show>
    </Card>
  );
}
