// A session as its user sees it: on the first page, and at the top of its own page.
import { useState } from "preact/hooks";
import {
  ActionButton,
  Card,
  Confirmation,
  command,
  duration,
  Facts,
  Field,
  get,
  hasEnded,
  inWorkspace,
  type Paged,
  roleFor,
  roughDuration,
  route,
  type Schema,
  send,
  Table,
  Time,
  useGet,
  useLoad,
  Warnings,
  workspace,
} from "../../parts";
import { flatten, nameColumn, ON_NODES, type RunRow, runKey, secondsBetween, stateColumn, WaitReason } from "../run/cells";
import { formatUse } from "./Files";
import { OpenLinks, SESSION_COMMAND } from "./OpenLinks";

type Details = Schema<"RunDetails">;

const EXTRA_HOURS = [1, 2, 4, 8, 24];
/** From this many seconds before the time limit, the time left is highlighted. */
const SOON = 15 * 60;

const findTimeLimit = (run: Details) => run.timeout ?? Number(flatten(run.job)["limits.timeout"] ?? 0);

function TimeLeft({ run }: { run: Details }) {
  const limit = findTimeLimit(run);
  if (!limit) return <>No limit</>;
  // The limit applies to each attempt, and counts from the start of its command.
  const attempt = run.attempts.at(-1);
  const used = attempt && !hasEnded(attempt.state) && run.state !== "Queued" ? secondsBetween(attempt.started_at) : undefined;
  if (used === undefined) return <>{duration(limit)} once it starts</>;
  const left = limit - used;
  if (left > SOON) return <>{roughDuration(left)}</>;
  return <strong class="finding">{left < 60 ? "Under a minute" : roughDuration(left)}</strong>;
}

function Extend({ run }: { run: Details }) {
  if (!findTimeLimit(run)) return null;
  return (
    <ActionButton
      label="Extend"
      needs={roleFor(run)}
      workspace={run.workspace}
      dialog={(close) => <ExtendDialog run={run} onClose={close} />}
    />
  );
}

function ExtendDialog({ run, onClose }: { run: Details; onClose: () => void }) {
  const [hours, setHours] = useState("1");
  const limit = findTimeLimit(run);
  const timeout = limit + 3600 * Number(hours);
  const time = timeout % 3600 === 0 ? `${timeout / 3600}h` : `${timeout}s`;
  return (
    <Confirmation
      label={`Extend ${run.name}`}
      title={`Extend ${run.name}`}
      onClose={onClose}
      commands={[command("run", "set", run.name, `time=${time}`, ...inWorkspace(run.workspace))]}
      run={() => send("POST", route`/runs/${run.name}/set`, { timeout }, { workspace: run.workspace })}
    >
      <div class="fields">
        <Field label="By" options={EXTRA_HOURS.map((extra) => [`${extra}`, `${extra} h`])} value={hours} onChange={setHours} />
      </div>
      <p>Its time limit becomes {duration(timeout)}. Its kernels and shells keep running.</p>
    </Confirmation>
  );
}

export function SessionCard({ run }: { run: Details }) {
  const idleTimeout = /--idle-timeout[ =](\S+)/.exec(flatten(run.job).command ?? "")?.[1];
  const path = flatten(run.job)["tidegate.home"] ? "/home" : undefined;
  // The server refuses this to everyone but the owner and the operators, who then see no size.
  const home = useGet<Schema<"HomeView">>(path, { workspace: run.workspace, owner: run.owner }, { live: 15 }).data;
  return (
    <Card title="Session" actions={<Extend run={run} />}>
      <Facts
        items={[
          ["Time left", <TimeLeft key="left" run={run} />],
          ["Stops when unused", idleTimeout ? `After ${idleTimeout}` : "Never"],
          ["Files last stored", run.checkpointed_at ? <Time at={run.checkpointed_at} /> : "Not yet"],
          ["Home", home && (home.unix_user ? `That of the Unix user ${home.unix_user}` : formatUse(home))],
        ]}
      />
      <Warnings texts={home?.notes} />
    </Card>
  );
}

async function loadSessions(signal: AbortSignal) {
  const list = async (query: object) => {
    const all = { workspace: workspace.value, mine: true, details: true, ...query };
    return (await get<Paged<RunRow>>("/runs", all, signal)).items;
  };
  // Ask separately, so that no number of queued runs hides a session.
  const lists = await Promise.all([
    list({ state: `Queued,${ON_NODES}`, experiment: "sessions" }),
    list({ state: ON_NODES, limit: 200 }),
    list({ state: "Queued", limit: 8 }),
  ]);
  const sessions = lists.flat().filter((run) => run.command?.includes(SESSION_COMMAND));
  const addDetails = async (row: RunRow) => ({
    ...row,
    details: await get<Details>(route`/runs/${row.name}`, { workspace: row.workspace }, signal),
  });
  return Promise.all([...new Map(sessions.map((run) => [runKey(run), run])).values()].map(addDetails));
}

/** Shows nothing to a user without an open session. */
export function OwnSessions() {
  const sessions = useLoad(`sessions in ${workspace.value}`, loadSessions, { live: 3, every: 30 }).data ?? [];
  if (sessions.length === 0) return null;
  return (
    <Card title="Your sessions">
      <Table
        label="Your sessions"
        rows={sessions}
        rowKey={runKey}
        columns={[
          { ...nameColumn, title: "Session" },
          stateColumn,
          { title: "GPUs", kind: "number", minor: true, cell: (run) => run.gpus },
          {
            title: "Time left",
            kind: "text",
            cell: (run) => (run.state === "Queued" ? <WaitReason run={run} isBrief /> : <TimeLeft run={run.details} />),
          },
          {
            title: "Actions",
            cell: (run) => (
              <span class="row">
                <OpenLinks run={run} command={run.command} isInline />
                <Extend run={run.details} />
              </span>
            ),
          },
        ]}
      />
    </Card>
  );
}
