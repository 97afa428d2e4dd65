// Shows why a run is waiting, when it should start, and what would start it sooner. All of this comes from the
// scheduler.
import {
  Action,
  Card,
  count,
  duration,
  Equivalent,
  escapeInvisible,
  get,
  go,
  LOCAL_TIME,
  link,
  RunLink,
  route,
  type Schema,
  Sentence,
  Show,
  Time,
  useLoad,
} from "../../parts";
import { SetExpectedTime } from "./ExpectedTime";
import { combineRemedies, findRemedy, type Remedy, type Run } from "./remedies";

export function Why({ run }: { run: Schema<"RunDetails"> }) {
  // An explanation runs several simulations of the cluster, so it is not refetched on every change.
  const fetcher = (signal: AbortSignal) =>
    get<Schema<"Explanation">>(route`/runs/${run.name}/explain`, { workspace: run.workspace }, signal);
  const why = useLoad(`${run.state} ${run.held} ${run.priority}`, fetcher, { live: false, every: 30 });
  const again = (
    <>
      {why.at && (
        <small>
          Updated <Time at={why.at} />
        </small>
      )}
      <button type="button" onClick={why.reload}>
        Refresh
      </button>
    </>
  );
  return (
    <Card title="Why it is queued" actions={again}>
      <Show of={why}>
        {(advice) => (
          <>
            {advice.held_up_by && (
              <p>
                It is blocked by <RunLink name={advice.held_up_by} />.
              </p>
            )}
            {advice.reasons.length === 0 && <Sentence text={advice.summary} />}
            <Advice advice={advice} run={{ ...run, name: advice.held_up_by ?? run.name }} done={why.reload} />
          </>
        )}
      </Show>
    </Card>
  );
}

/** The fields of a reason that the page shows beside its sentence. Dates are in microseconds since 1970. */
type ReasonDetails = {
  reason?: string;
  pool?: string;
  run?: string;
  runs?: string[];
  leaving?: string[];
  others?: number;
  begin?: number;
  until_ms?: number | null;
  period?: { from: number; until: number };
};

const capitalize = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);

export function Runs({ before, names }: { before: string; names?: string[] }) {
  if (!names?.length) return null;
  return (
    <p class="row tight muted">
      {before}
      {names.slice(0, 12).map((name) => (
        <RunLink key={name} name={name.replace(/\[\d+\]$/, "")}>
          {name}
        </RunLink>
      ))}
      {names.length > 12 && `and ${count(names.length - 12)} more`}
    </p>
  );
}

/** Without `run`, it is the preview of one that has not been submitted, and nothing can be done from here. */
export function Advice({ advice, run, done }: { advice: Schema<"AdviceView">; run?: Run; done?: () => void }) {
  const { estimate, position, reasons, suggestions = [] } = advice;
  const applyButton = (remedy?: Remedy) => {
    if (!remedy || !run) return null;
    const apply = async () => {
      await remedy.run();
      if (remedy.successor) go(link(route`/runs/${remedy.successor}`, { workspace: run.workspace }));
      else done?.();
    };
    return (
      <Action {...remedy} label="Apply" look="primary" run={apply}>
        {remedy.detail && <code>{escapeInvisible(remedy.detail)}</code>}
        {remedy.successor && (
          <p>
            This cancels {run.name}, and submits its job again as {remedy.successor}.
          </p>
        )}
      </Action>
    );
  };
  // If the start time is unknown, lead with the reasons instead of the estimate.
  const isKnown = estimate?.p50_ms != null && (estimate.latest_ms != null || !estimate.depends_on?.length);
  const sentence = <Sentence text={capitalize(estimate?.text ?? "")} />;
  const when = estimate && (
    <div class="verdict">
      {isKnown ? <strong>{sentence}</strong> : <p>{sentence}.</p>}
      {position && (
        <p class="muted">
          It is {position.waiting > 1 ? `number ${count(position.ahead + 1)} of ${count(position.waiting)}` : "alone"} in the
          queue of <a href={link(route`/pools/${position.pool}`)}>{position.pool}</a>.
        </p>
      )}
      <Runs before="It starts sooner if one of these ends:" names={estimate.depends_on} />
    </div>
  );
  return (
    <>
      {isKnown && when}
      {reasons.length > 0 && (
        <ul class="reasons">
          {reasons.map((reason) => {
            const details = reason.details as ReasonDetails;
            const runs = details.runs ?? details.leaving;
            return (
              <li key={reason.text}>
                <div class="row spread">
                  <span>
                    <Sentence text={capitalize(reason.text)} />{" "}
                    {details.reason === "quota" && <a href={link("/quota")}>See who uses it</a>}
                    {!!details.others && runs && <a href={link("/runs", { pool: details.pool })}>See all runs of the pool</a>}
                    {details.reason?.match(/^(gpu_out_of_service|no_such_gpus|mixed_gpu_models)$/) && (
                      <a href={link("/gpus")}>See all GPUs</a>
                    )}
                    {details.period && (
                      <a href={link("/bookings")}>
                        {LOCAL_TIME.formatRange(details.period.from / 1000, details.period.until / 1000)}
                      </a>
                    )}
                    {details.begin && <span class="muted">{LOCAL_TIME.format(details.begin / 1000)}</span>}
                  </span>
                  {run && applyButton(findRemedy(reason, run))}
                  {run && details.reason === "kept" && !!details.until_ms && (
                    <SetExpectedTime run={run} gap={details.until_ms / 1000} done={done} />
                  )}
                </div>
                <Runs before="Runs:" names={runs ?? (details.run && details.run !== run?.name ? [details.run] : [])} />
              </li>
            );
          })}
        </ul>
      )}
      {!isKnown && when}
      {suggestions.length > 0 && <h3>How to start it sooner</h3>}
      {suggestions.map((suggestion) => {
        const { text, commands, starts_in_ms, stops, delays, changes } = suggestion;
        // A suggestion to wait has the time in its own sentence.
        const isWait = changes.every(({ change }) => change === "wait");
        const start = starts_in_ms < 1000 ? "at once" : `in about ${duration(starts_in_ms / 1000)}`;
        return (
          <div key={text} class="suggestion stack">
            <div class="row spread">
              <span>
                <Sentence text={capitalize(text)} />
                <span class="muted">.{!isWait && ` It then starts ${start}.`}</span>
              </span>
              {run && !stops?.length && applyButton(combineRemedies(suggestion, run, capitalize(text)))}
            </div>
            <Runs before="It would preempt" names={stops} />
            <Runs before="It would delay" names={delays} />
            <Equivalent commands={commands} />
          </div>
        );
      })}
    </>
  );
}
