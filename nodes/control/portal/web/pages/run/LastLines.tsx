// Shows the last lines of the log of a run that has not failed.
import {
  Card,
  escapeInvisible,
  failTransfer,
  hasEnded,
  linkWithParams,
  request,
  route,
  type Schema,
  Show,
  useLoad,
} from "../../parts";
import { LogText, type Stream } from "./log-text";

type Details = Schema<"RunDetails">;

const LINES = 20;
const MAX_LINE_LENGTH = 400;

async function readEnd({ name, workspace, element }: Details, stream: Stream, signal: AbortSignal) {
  const response = await request(route`/runs/${name}/logs`, { workspace, element, stream, tail: LINES }, { signal });
  const log = new LogText();
  log.add(stream, await response.text().catch(failTransfer), 0);
  const lines = log.lines.slice(-LINES).map((line) => line.text.slice(0, MAX_LINE_LENGTH));
  return { stream, text: lines.join("\n") };
}

/** Reads the other stream if the preferred one is empty. */
async function readLastLines(run: Details, signal: AbortSignal) {
  const preferred = run.attempts.at(-1)?.state === "Failed" ? "stderr" : "stdout";
  const first = await readEnd(run, preferred, signal);
  return first.text ? first : readEnd(run, preferred === "stdout" ? "stderr" : "stdout", signal);
}

/** Output in a box of limited height, scrolled to its end. */
export function OutputBox({ label, text }: { label: string; text: string }) {
  return (
    <section class="terminal last-lines" tabIndex={0} aria-label={label}>
      <pre>{escapeInvisible(text)}</pre>
    </section>
  );
}

export function LastLines({ run }: { run: Details }) {
  const pace = { live: false as const, every: hasEnded(run.state) ? undefined : 3 };
  const lines = useLoad(`${run.state} ${run.attempts.length}`, (signal) => readLastLines(run, signal), pace);
  return (
    <Show of={lines}>
      {({ stream, text }) => (
        <Card
          title={text ? `Last lines of ${stream}` : "Last lines"}
          actions={<a href={linkWithParams({ tab: "logs", attempt: undefined })}>View full log</a>}
        >
          {text ? <OutputBox label={`Last lines of ${stream}`} text={text} /> : <p class="muted">No output.</p>}
        </Card>
      )}
    </Show>
  );
}
