// The first tab of a job: why it is queued, its timeline, attempts and details.
import { lazyView } from "../../frame/later";
import {
  Brief,
  bytes,
  Card,
  duration,
  escapeInvisible,
  Facts,
  hasEnded,
  link,
  linkWithParams,
  Meter,
  ModelLink,
  Notice,
  nameTimeLimit,
  type Paged,
  type Paint,
  plural,
  RunBadge,
  RunLink,
  route,
  type Schema,
  Sentence,
  Show,
  Swatch,
  Table,
  Tags,
  Time,
  UserText,
  useGet,
} from "../../parts";
import { SESSION_COMMAND } from "../start/OpenLinks";
import { flatten, formatRunDuration, Progress, secondsBetween } from "./cells";
import { Goodput } from "./Goodput";
import { LastLines } from "./LastLines";
import { collectTags, EditTags, Keep } from "./Manage";
import { useModelLinks, useResultRuns } from "./Register";
import { Rental } from "./Rental";
import { Saves } from "./Saves";
import { Stall } from "./Stall";
import { Steps } from "./Steps";

type Props = { run: Schema<"RunDetails"> };

const Outcome = lazyView("Outcome");
const SessionCard = lazyView("SessionCard");
const Sweep = lazyView("Sweep");
const Why = lazyView("Why");

export function Overview({ run }: Props) {
  const kind = flatten(run.job).type;
  const isSession = !!flatten(run.job).command?.includes(SESSION_COMMAND);
  // A session's log has only the set-up of its environment and Jupyter's messages, which matter until it runs.
  const showsLog =
    run.attempts.length > 0 && run.state !== "Failed" && !run.elements.failed && !(isSession && run.state === "Running");
  const isDependent = run.state === "Canceled" && !!run.after?.length;
  const hasFailures = run.state === "Failed" || run.elements.failed > 0 || isDependent;
  const waits = !hasEnded(run.state) && (run.elements.queued > 0 || run.state === "Queued" || !!run.children?.queued);
  return (
    <>
      {hasFailures && <Outcome run={run} />}
      {isSession && !hasEnded(run.state) && <SessionCard run={run} />}
      <Stall run={run} />
      {run.notes.map((note) => (
        <Notice key={note}>
          <Sentence text={note} />
        </Notice>
      ))}
      {waits && <Why run={run} />}
      {kind === "sweep" ? <Sweep run={run} /> : (kind === "pipeline" || run.children) && <Steps run={run} />}
      <div class="with-aside">
        <div class="stack wide">
          {kind !== "sweep" && kind !== "pipeline" && <Timeline run={run} />}
          {!isSession && <Goodput run={run} />}
          {!isSession && <Saves run={run} />}
          {showsLog && <LastLines run={run} />}
          {run.attempts.length > 0 && <Attempts run={run} />}
          <Events run={run} />
        </div>
        <div class="stack wide">
          <Rental run={run} />
          <About run={run} />
        </div>
      </div>
    </>
  );
}

const PHASES: Record<string, [title: string, paint: Paint]> = {
  held: ["Held", "idle"],
  queued: ["Queued", "wait"],
  boot: ["Node booting", 2],
  preparing: ["Preparing", 4],
  running: ["Running", "busy"],
  lost: ["Interrupted attempts", "bad"],
  storing: ["Finalizing", "good"],
};

function Timeline({ run }: Props) {
  const line = useGet<Schema<"Page_TimelineSpan">>(
    route`/runs/${run.name}/timeline`,
    { workspace: run.workspace, element: run.element },
    { live: 2 },
  );
  return (
    <Card title="Timeline">
      <Show of={line}>
        {({ items }) => {
          const parts = items.map(({ kind, from, to }) => {
            const [title, paint] = PHASES[kind] ?? [kind, "idle"];
            return { title, paint, value: secondsBetween(from, to) ?? 0 };
          });
          const sums = [...new Map(parts.map(({ title, paint }) => [title, paint]))].map(([title, paint]) => ({
            title,
            paint,
            text: duration(parts.reduce((sum, part) => sum + (part.title === title ? part.value : 0), 0)),
          }));
          return (
            <>
              <Meter parts={parts} label={sums.map(({ title, text }) => `${title} ${text}`).join(", ")} />
              <div class="legend">
                {sums.map(({ title, paint, text }) => (
                  <span key={title}>
                    <Swatch paint={paint} />
                    {title} <b>{text}</b>
                  </span>
                ))}
              </div>
            </>
          );
        }}
      </Show>
    </Card>
  );
}

/** Links to a node by the name of its machine, if it has one and still exists. */
function MachineLink({ node }: { node: string }) {
  const machine = useGet<Schema<"NodeView">>(route`/nodes/${node}`, {}, { live: false }).data?.machine;
  return <a href={link(route`/nodes/${node}`)}>{escapeInvisible(machine ?? node)}</a>;
}

function Attempts({ run }: Props) {
  return (
    <Card title="Attempts">
      <Table
        label="Attempts"
        rows={run.attempts}
        rowKey={({ attempt }) => attempt}
        columns={[
          { title: "Log", cell: ({ attempt }) => <a href={linkWithParams({ tab: "logs", attempt })}>Attempt {attempt}</a> },
          { title: "State", cell: ({ state }) => <RunBadge state={state} /> },
          ...(run.instance_range
            ? [{ title: "Instances", kind: "number" as const, cell: ({ instances }: Schema<"AttemptView">) => instances }]
            : []),
          { title: "Node", minor: true, cell: ({ node }) => <MachineLink node={node} /> },
          { title: "Result", kind: "text", cell: ({ stop_reason, result }) => <Brief text={stop_reason ?? result} /> },
          { title: "Duration", kind: "number", minor: true, cell: formatRunDuration },
          {
            title: "Peak memory",
            kind: "number",
            minor: true,
            cell: ({ max_rss_mib }) => max_rss_mib != null && bytes(max_rss_mib * 2 ** 20),
          },
        ]}
      />
    </Card>
  );
}

function Events({ run }: Props) {
  const events = useGet<Schema<"Page_EventView">>("/events", { workspace: run.workspace, run: run.name, limit: 10 }, { live: 3 });
  if (!events.error && !events.data?.items.length) return null;
  return (
    <Card title="Recent events">
      <Show of={events}>
        {({ items }) => (
          <ol class="events">
            {items.map(({ at, text }) => (
              <li key={at + text}>
                <Sentence text={text.split("\n")[0] ?? ""} />
                <Time at={at} />
              </li>
            ))}
          </ol>
        )}
      </Show>
    </Card>
  );
}

/** The result of a pipeline names the models that it has registered. */
function withModelLinks(result: string) {
  return result
    .split(/(?<=\bmodel )(\S+:\d+)/)
    .map((part, index) => (index % 2 ? <ModelLink key={part} id={part} /> : <Sentence key={part} text={part} />));
}

/** The API says "never" with the end of the year 9999. */
const expiry = (time?: string | null) => time && (time.startsWith("9999") ? "Never" : <Time at={time} />);

function About({ run }: Props) {
  const { need } = run;
  const job = flatten(run.job);
  const results = useResultRuns(run).data ?? [];
  const [tracked] = results;
  const tags = collectTags(run, tracked);
  const models = useModelLinks(results, run.workspace);
  const inputs = Object.entries(tracked?.params ?? {}).filter(([name]) => tracked?.input_params?.includes(name));
  // The record of the submitting shell only serves the advice after a failure.
  const properties = Object.entries(run.properties).filter(([key]) => !key.startsWith("tidegate.shell."));
  const endpoint = run.tags["tidegate.endpoint"];
  const schedule = run.tags["tidegate.schedule"];
  const timeLimit = run.timeout ?? Number(job["limits.timeout"]);
  const node = need.gpus > 0 || need.whole_node ? run.attempts.at(-1)?.node : undefined;
  const gpus =
    useGet<Paged<Schema<"GpuView">>>(node && "/gpus", { workspace: run.workspace, node }, { live: false }).data?.items ?? [];
  const held = gpus.filter((gpu) => gpu.holders.some((holder) => holder.run === run.name));
  // After the run has ended, only the models of its node are known.
  const gpuModels = [...new Set((held.length > 0 ? held : gpus).flatMap((gpu) => gpu.model ?? []))];
  const sizes = [
    need.vcpu && `${need.vcpu} vCPU`,
    need.memory_mib && bytes(need.memory_mib * 2 ** 20),
    need.gpus && plural(need.gpus, "GPU"),
  ];
  const listed = (key: string, value?: string | null) =>
    value && <a href={link("/runs", { [key]: value })}>{escapeInvisible(value)}</a>;
  const runs = (names: string[]) =>
    names.length > 0 && (
      <span class="row tight">
        {names.map((name) => (
          <RunLink key={name} name={name} />
        ))}
      </span>
    );
  return (
    <Card
      title="Details"
      actions={
        <>
          <EditTags run={run} tags={tags} />
          <Keep run={run} />
        </>
      }
    >
      <Facts
        items={[
          ["Progress", (run.count > 1 || run.children || (run.progress && !hasEnded(run.state))) && <Progress run={run} />],
          ["Result", run.result && withModelLinks(nameTimeLimit(run.result.split("\n")[0] ?? ""))],
          ["Registered as", models],
          ["Endpoint", endpoint && <a href={link(route`/endpoints/${endpoint}`)}>{escapeInvisible(endpoint)}</a>],
          ["Command", job.command && <pre>{escapeInvisible(job.command)}</pre>],
          ["Inputs", inputs.length > 0 && <Tags tags={Object.fromEntries(inputs)} />],
          ["Schedule", schedule && <a href={link(route`/schedules/${schedule}`)}>{escapeInvisible(schedule)}</a>],
          ["Experiment", listed("experiment", run.experiment)],
          ["Pool", run.pool && <a href={link(route`/pools/${run.pool}`)}>{run.pool}</a>],
          ["Team", listed("team", run.team)],
          [
            "Resources",
            run.pool && `${need.whole_node ? "a whole node" : sizes.filter(Boolean).join(", ")}${run.count > 1 ? ", each" : ""}`,
          ],
          ["GPU model", gpuModels.join(held.length > 0 ? ", " : " or ") || run.require?.gpu],
          ["Instances", run.instance_range && `${run.count} (elastic: ${run.instance_range.min} to ${run.instance_range.max})`],
          ["Priority", `${run.priority} (${run.band})`],
          ["Partition", run.partition],
          ["Class", run.class],
          [
            "Pool defaults",
            run.defaults &&
              Object.entries(run.defaults)
                .map((entry) => entry.join(" "))
                .join(", "),
          ],
          [
            hasEnded(run.state) ? "Duration" : "Started",
            hasEnded(run.state) ? formatRunDuration(run) : run.started_at && <Time at={run.started_at} />,
          ],
          [
            "Interrupted",
            [
              run.evictions && plural(run.evictions, "eviction"),
              run.preemptions && plural(run.preemptions, "preemption"),
              run.unconfirmed_yields && `${plural(run.unconfirmed_yields, "yield")} without logged progress since`,
            ]
              .filter(Boolean)
              .join(", "),
          ],
          ["Earliest start", run.begin && <Time at={run.begin} />],
          ["Time limit", timeLimit > 0 && duration(timeLimit)],
          ["Checkpoint", run.checkpointed_at && <Time at={run.checkpointed_at} />],
          ["Depends on", runs((run.after ?? []).map((after) => after.run))],
          ["Expires", expiry(run.removed_after ?? run.keep_until)],
          ["Outputs expire", expiry(run.outputs_removed_after)],
          ["Tags", Object.keys(tags).length > 0 && <Tags tags={tags} />],
          ...properties.map(([key, value]): [string, preact.ComponentChildren] => [
            key,
            value && (key.startsWith("tidegate.model.") ? <ModelLink id={value} /> : <UserText text={value} />),
          ]),
        ]}
      />
    </Card>
  );
}
