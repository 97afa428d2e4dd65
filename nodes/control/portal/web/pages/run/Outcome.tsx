// Shows the server's summary of a failure, which the command line and notifications have too.
import type { ComponentChildren } from "preact";
import {
  Card,
  escapeInvisible,
  get,
  link,
  linkWithParams,
  Notice,
  nameTimeLimit,
  param,
  route,
  type Schema,
  Sentence,
  Show,
  useLoad,
} from "../../parts";
import { capitalize } from "../cluster/shared";
import { SESSION_COMMAND } from "../start/OpenLinks";
import { flatten } from "./cells";
import { parseIndices } from "./indices";
import { OutputBox } from "./LastLines";

type Details = Schema<"RunDetails">;
type Summary = Schema<"RunOutcome">;

export function Outcome({ run }: { run: Details }) {
  const query = { workspace: run.workspace, element: param("element") };
  const summary = useLoad(
    [run.name, run.ended_at, query.element].join(),
    (signal) => get<Summary>(route`/runs/${run.name}/outcome`, query, signal),
    { live: false, every: run.ended_at ? undefined : 10 },
  );
  return (
    <Show of={summary}>
      {(found) => (
        <>
          <Cause run={run} summary={found} />
          <Output run={run} summary={found} />
          {found.advice.length > 0 && <Advice run={run} advice={found.advice} />}
        </>
      )}
    </Show>
  );
}

function Cause({ run, summary: { state, result, log, failures, usage } }: { run: Details; summary: Summary }) {
  // A note of the run already names the dependency that has canceled it.
  if (state !== "Failed" && failures.length === 0) return null;
  const lead = state === "Failed" ? "It failed: " : run.ended_at ? "Before its end, " : "So far, ";
  const linkToPart = ({ run: name, element }: Schema<"FailedPart">) =>
    link(route`/runs/${name}`, {
      workspace: run.workspace,
      element: element ?? undefined,
      tab: element == null ? undefined : "logs",
    });
  return (
    <Notice tone={state === "Failed" ? "bad" : "warn"}>
      <div class="stack compact">
        <p>
          <strong>{lead}</strong>
          <Sentence text={nameTimeLimit(result?.split("\n")[0] ?? "")} />{" "}
          {run.count > 1 && <a href={linkWithParams({ tab: "elements" })}>See which elements</a>}
        </p>
        {log?.error && <code class="last-error">{escapeInvisible(log.error)}</code>}
        {failures.map((part) => (
          <a key={part.text} href={linkToPart(part)}>
            {escapeInvisible(nameTimeLimit(part.text))}
          </a>
        ))}
        {usage && <small>It {usage}.</small>}
      </div>
    </Notice>
  );
}

/** Says how to follow a kind of advice in the portal, or nothing if that takes the command line. */
function translate(kind: string, run: Details): ComponentChildren {
  const again = <a href={link("/submit", { like: run.name, workspace: run.workspace })}>Run it again</a>;
  if (run.steps != null && kind !== "retry") return undefined;
  if (kind === "memory") return <>It needs more memory. {again} from the start, with a larger value under Memory.</>;
  if (kind === "time" && flatten(run.job).command?.includes(SESSION_COMMAND))
    return "The session has reached its time limit. Click Continue with its files, and choose a longer one.";
  if (kind === "time") return <>It needs more time. {again} from the start, with a longer time limit.</>;
  if (kind === "packages") return <>It lacks a package. {again}, and name all that it needs under Python packages.</>;
  if (kind === "cancel") return "The other elements go on. If they would fail too, click Cancel above.";
  if (kind !== "retry") return undefined;
  if (run.state === "Canceled") return "Retry the run that it depends on, and then click Retry in place.";
  return <>If the cause has passed, click Retry in place. {again} to change the command or its resources.</>;
}

function Advice({ run, advice }: { run: Details; advice: Summary["advice"] }) {
  const items = advice.map(({ kind, text }) => ({ text, plain: translate(kind, run) }));
  const folded = items.filter(({ plain }) => plain);
  return (
    <Card title="What you can do">
      {items.map(({ text, plain }) => (
        <p key={text}>{plain ?? <Sentence text={`${capitalize(text)}.`} />}</p>
      ))}
      {folded.length > 0 && (
        <details class="equivalent">
          <summary>From the command line</summary>
          {folded.map(({ text }) => (
            <p key={text}>
              <Sentence text={`${capitalize(text)}.`} />
            </p>
          ))}
        </details>
      )}
    </Card>
  );
}

function Output({ run, summary: { state, result, failures, log } }: { run: Details; summary: Summary }) {
  // The result of a failed build goes on with the output of its tool.
  const details = result?.split("\n").slice(1).join("\n");
  if (!log && details) {
    return (
      <Card title="Details of the failure">
        <OutputBox label="Details of the failure" text={details} />
      </Card>
    );
  }
  if (!log) {
    const element = param("element") ? run.element : failures[0]?.element;
    // Without an attempt or a failed element, no command has had the chance to print.
    if (element == null && (state !== "Failed" || run.attempts.length === 0 || run.steps != null)) return null;
    return (
      <Card title={element == null ? "Last lines" : `Last lines: element ${parseIndices(run).index(element)}`}>
        <p class="muted">No output.</p>
      </Card>
    );
  }
  // The page shows the notes of a session by themselves, and they are often all that its log has.
  const isSession = flatten(run.job).command?.includes(SESSION_COMMAND);
  const isNote = (line: string) => isSession && run.notes.some((note) => line === `[tidegate: ${note}]`);
  const streams = log.streams
    .map(({ stream, lines }) => ({ stream, lines: lines.filter((line) => !isNote(line)) }))
    .filter(({ lines }) => lines.length > 0);
  if (streams.length === 0 && isSession) return null;
  const whose = [log.run !== run.name && log.run, log.element_name].filter(Boolean).join(", ");
  const whole = link(route`/runs/${log.run}`, { workspace: run.workspace, element: log.element || undefined, tab: "logs" });
  return (
    <Card title={`Last lines${whose && `: ${whose}`}`} actions={<a href={whole}>View full log</a>}>
      {streams.map(({ stream, lines }) => {
        const label = stream === "stderr" ? "Errors and warnings (stderr)" : "Output (stdout)";
        return (
          <div key={stream} class="stack compact">
            <small>{label}</small>
            <OutputBox label={label} text={lines.join("\n")} />
          </div>
        );
      })}
    </Card>
  );
}
