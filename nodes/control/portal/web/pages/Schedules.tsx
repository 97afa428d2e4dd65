// The pages for schedules, with their upcoming and recent runs.
import {
  Action,
  Badge,
  Card,
  command,
  count,
  Empty,
  Facts,
  go,
  inWorkspace,
  keyInWorkspace,
  link,
  nameWorkspaces,
  Page,
  RunBadge,
  RunLink,
  roleFor,
  route,
  type Schema,
  Sentence,
  Show,
  send,
  Table,
  Time,
  useGet,
  useWorkspaceList,
  Warnings,
  workspace,
  workspaceColumn,
} from "../parts";
import { flatten } from "./run/cells";
import { JobSettings } from "./run/JobSettings";

type Status = Schema<"ScheduleStatus">;

// The page polls, because the cluster sends no event when a schedule gets stuck.
const FRESH = { every: 10 };

function collectWarnings({ name, unusable, warnings = [] }: Status): string[] {
  return unusable ? [`Schedule ${name} cannot submit runs: ${unusable}`, ...warnings] : warnings;
}

function ScheduleBadge({ schedule }: { schedule: Status }) {
  if (schedule.paused) return <Badge tone="idle">Paused</Badge>;
  if (collectWarnings(schedule).length > 0) return <Badge tone="warn">Blocked</Badge>;
  return schedule.next_times.length > 0 ? <Badge tone="good">Active</Badge> : <Badge tone="idle">Ended</Badge>;
}

function Result({ time: { run, state, reason, reused }, workspace }: { time: Schema<"ScheduledTime">; workspace: string }) {
  if (!run) return <Sentence text={reason ?? ""} />;
  if (!state) return <span class="muted">{run} (deleted)</span>;
  return (
    <span class="row">
      <RunBadge state={state} />
      <RunLink name={run} workspace={workspace} />
      {reused && <span class="tag">all steps reused</span>}
    </span>
  );
}

export function Schedules() {
  const list = useWorkspaceList<Status>("/schedules:status", {}, FRESH);
  return (
    <Page title="Schedules" about={`Recurring jobs in ${nameWorkspaces()}`}>
      <Warnings texts={list.data?.items.flatMap(collectWarnings)} />
      <Show of={list}>
        {({ items }) => (
          <Card>
            {items.length === 0 ? (
              <Empty title="No schedules" commands={["tidegate schedule apply schedule.yml"]}>
                A schedule submits a job at fixed times.
              </Empty>
            ) : (
              <Table
                label="Schedules"
                rows={items}
                rowKey={keyInWorkspace}
                columns={[
                  {
                    title: "Schedule",
                    kind: "name",
                    cell: ({ name, workspace }) => <a href={link(route`/schedules/${name}`, { workspace })}>{name}</a>,
                  },
                  workspaceColumn(items),
                  { title: "State", cell: (schedule) => <ScheduleBadge schedule={schedule} /> },
                  { title: "Next run", cell: ({ next_times }) => <Time at={next_times[0]} isDue /> },
                  {
                    title: "Last run",
                    kind: "text",
                    minor: true,
                    cell: ({ last_times: [last], workspace }) => last && <Result time={last} workspace={workspace} />,
                  },
                  { title: "Owner", minor: true, cell: ({ owner }) => owner },
                ]}
              />
            )}
          </Card>
        )}
      </Show>
    </Page>
  );
}

export function Schedule({ name }: { name: string }) {
  const scope = { workspace: workspace.value };
  const status = useGet<Status>(route`/schedules/${name}/status`, scope, FRESH);
  const stored = useGet<Schema<"ScheduleView">>(route`/schedules/${name}/versions/latest`, scope, {
    live: 5,
  });
  return (
    <Page
      title={name}
      above={[["Schedules", "/schedules"]]}
      badge={status.data && <ScheduleBadge schedule={status.data} />}
      actions={status.data && <Actions schedule={status.data} />}
    >
      <Show of={status}>
        {(schedule) => (
          <>
            <Warnings texts={collectWarnings(schedule)} />
            <RecentRuns schedule={schedule} />
            <Show of={stored}>
              {({ definition }) => (
                <div class="columns">
                  <Card title="Trigger">
                    <Facts
                      items={[
                        ["Description", definition?.description],
                        ...Object.entries(flatten(definition?.trigger)),
                        [
                          "Next runs",
                          schedule.next_times.length > 0 &&
                            schedule.next_times.map((time) => <div key={time}>{time.replace("T", " ")}</div>),
                        ],
                        ["Owner", schedule.owner],
                      ]}
                    />
                  </Card>
                  <JobSettings title="Job" job={definition?.create_job} />
                </div>
              )}
            </Show>
          </>
        )}
      </Show>
    </Page>
  );
}

function RecentRuns({ schedule: { name, workspace, last_times: times } }: { schedule: Status }) {
  const all = link("/runs", { tag: `tidegate.schedule=${name}`, tab: "jobs", workspace });
  return (
    <Card title="Recent runs" actions={<a href={all}>View all, with those started by hand</a>}>
      {times.length === 0 ? (
        <p class="muted">The schedule has not been due yet.</p>
      ) : (
        <Table
          label="Recent runs"
          rows={times}
          rowKey={({ due }) => due}
          columns={[
            { title: "Due", cell: ({ due }) => <Time at={due} /> },
            { title: "Run", kind: "text", cell: (time) => <Result time={time} workspace={workspace} /> },
            times.some(({ missed }) => missed > 0) && {
              title: "Missed before",
              kind: "number",
              cell: ({ missed }) => count(missed),
            },
          ]}
        />
      )}
    </Card>
  );
}

function Actions({ schedule }: { schedule: Status }) {
  const { name, paused } = schedule;
  const scope = { workspace: schedule.workspace };
  const path = route`/schedules/${name}`;
  const commands = (verb: string) => [command("schedule", verb, name, ...inWorkspace(schedule.workspace))];
  const toggle = paused ? "Resume" : "Pause";
  const runNow = async () => {
    const { run } = await send<Schema<"ScheduleTriggered">>("POST", `${path}/trigger`, undefined, scope);
    go(link(route`/runs/${run}`));
    return `Submitted ${run}`;
  };
  const remove = async () => {
    await send("DELETE", path, undefined, scope);
    go(link("/schedules"), { replace: true });
  };
  return (
    <>
      <Action {...scope} label="Run now" title={`Run ${name} now`} commands={commands("run")} run={runNow} />
      <Action
        {...scope}
        label={toggle}
        title={`${toggle} ${name}`}
        needs={roleFor(schedule)}
        commands={commands(toggle.toLowerCase())}
        run={() => send("POST", `${path}/${toggle.toLowerCase()}`, undefined, scope)}
      />
      <Action
        {...scope}
        label="Delete"
        title={`Delete ${name}`}
        look="danger"
        needs={roleFor(schedule)}
        commands={commands("delete")}
        run={remove}
      >
        <p>Its runs are kept.</p>
      </Action>
    </>
  );
}
