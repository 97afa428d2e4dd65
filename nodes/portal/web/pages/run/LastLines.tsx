// Shows the last lines of a run's log. For a failed run, it shows the log of the element, step or trial that failed.
import {
  Card,
  escapeInvisible,
  failTransfer,
  get,
  hasEnded,
  link,
  type Paged,
  param,
  request,
  route,
  type Schema,
  Show,
  useLoad,
} from "../../parts";
import { parseIndices } from "./indices";
import { LogText, type Stream } from "./log-text";

type Details = Schema<"RunDetails">;
/** `whose` names the part of the run, unless the log is that of the page's run and element. */
type LogSource = { name: string; workspace: string; element?: number; whose?: string };

const LINES = 20;
const MAX_LINE_LENGTH = 400;

async function readEnd({ name, workspace, element }: LogSource, stream: Stream, signal: AbortSignal) {
  const response = await request(route`/runs/${name}/logs`, { workspace, element, stream, tail: LINES }, { signal });
  const log = new LogText();
  log.add(stream, await response.text().catch(failTransfer), 0);
  const lines = log.lines.slice(-LINES).map((line) => line.text.slice(0, MAX_LINE_LENGTH));
  return { stream, text: lines.join("\n") };
}

/** Reads the other stream if the preferred one is empty. */
async function readLastLines(source: LogSource, preferred: Stream, signal: AbortSignal) {
  const first = await readEnd(source, preferred, signal);
  return { source, ...(first.text ? first : await readEnd(source, preferred === "stdout" ? "stderr" : "stdout", signal)) };
}

type Lines = Awaited<ReturnType<typeof readLastLines>>;

function LinesCard({ lines: { source, stream, text } }: { lines: Lines }) {
  const { name, workspace, element, whose } = source;
  const title = `Last lines${text ? ` of ${stream}` : ""}${whose ? `: ${whose}` : ""}`;
  const log = link(route`/runs/${name}`, { workspace, element: element || undefined, tab: "logs" });
  return (
    <Card title={title} actions={<a href={log}>View full log</a>}>
      {text ? (
        <section class="terminal last-lines" tabIndex={0} aria-label={title}>
          <pre>{escapeInvisible(text)}</pre>
        </section>
      ) : (
        <p class="muted">No output.</p>
      )}
    </Card>
  );
}

export function LastLines({ run }: { run: Details }) {
  const preferred = run.attempts.at(-1)?.state === "Failed" ? "stderr" : "stdout";
  const pace = { live: false as const, every: hasEnded(run.state) ? undefined : 3 };
  const lines = useLoad(`${run.state} ${run.attempts.length}`, (signal) => readLastLines(run, preferred, signal), pace);
  return <Show of={lines}>{(found) => <LinesCard lines={found} />}</Show>;
}

/** The log that most likely has the cause of a failure. There is none if no command has started. */
async function findFailedLog(run: Details, signal: AbortSignal): Promise<LogSource | undefined> {
  const { name, workspace } = run;
  if (run.steps != null) {
    const tree = await get<Paged<Schema<"ChildView">>>(route`/runs/${name}/tree`, { workspace }, signal);
    const child = tree.items.find(({ state, pool, run_started_at }) => state === "Failed" && pool && run_started_at)?.name;
    return child ? findFailedLogOf(child, workspace, signal) : undefined;
  }
  if (run.count === 1 || param("element")) return run.attempts.length > 0 ? run : undefined;
  const { failures } = await get<Schema<"ElementSummary">>(route`/runs/${name}/elements:summary`, { workspace }, signal);
  const element = failures[0]?.elements[0];
  return element === undefined ? undefined : { name, workspace, element, whose: `element ${parseIndices(run).index(element)}` };
}

async function findFailedLogOf(name: string, workspace: string, signal: AbortSignal) {
  const source = await findFailedLog(await get<Details>(route`/runs/${name}`, { workspace }, signal), signal);
  return source && { ...source, whose: [name, source.whose].filter(Boolean).join(", ") };
}

export function FailureLines({ run }: { run: Details }) {
  const fetcher = async (signal: AbortSignal) => {
    const source = await findFailedLog(run, signal);
    return source ? readLastLines(source, "stderr", signal) : null;
  };
  const lines = useLoad(`${run.ended_at} ${param("element")}`, fetcher, { live: false });
  return <Show of={lines}>{(found) => found && <LinesCard lines={found} />}</Show>;
}
