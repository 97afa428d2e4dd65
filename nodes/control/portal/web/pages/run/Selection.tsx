// The action bar below the job list, which compares, retries or cancels the selected jobs.
import { useState } from "preact/hooks";
import {
  Action,
  ActionButton,
  ApiError,
  asError,
  Confirmation,
  command,
  count,
  get,
  hasEnded,
  inWorkspace,
  link,
  listCoveredWorkspaces,
  type Outcome,
  plural,
  type Query,
  roleFor,
  type Schema,
  Show,
  send,
  useLoad,
  withQuery,
} from "../../parts";
import { MAX_COMPARED, ON_NODES, type RunRow, runKey } from "./cells";

type Verb = "cancel" | "retry";
/** The runs of one workspace, as a request names them. */
type Batch = { query: Query & { workspace: string }; body: Schema<"ChosenRuns"> };
type Refusal = { name: string; workspace: string; detail: string };
/** `unchanged` counts the runs for which there was nothing to do. `failures` are of whole workspaces. */
type Tally = { changed: number; unchanged: number; refusals: Refusal[]; failures: string[] };

type SelectionProps = {
  runs: RunRow[];
  filter: Query;
  /** The number of runs on all pages, if the whole of this page is selected. */
  matching?: number;
  select: (keys: Set<string>) => void;
};

const MAX_REFUSALS_SHOWN = 20;
const WORDS = {
  cancel: { label: "Cancel", done: "canceled", needless: "had ended", look: "danger" },
  retry: { label: "Retry", done: "queued again", needless: "had nothing to retry", look: undefined },
} as const;

function byWorkspace(runs: RunRow[]) {
  return [...Map.groupBy(runs, (run) => run.workspace)].map(([workspace, own]) => ({
    workspace,
    names: own.map((run) => run.name),
  }));
}

async function sendBatches(verb: Verb, batches: Batch[]): Promise<Tally> {
  const tally: Tally = { changed: 0, unchanged: 0, refusals: [], failures: [] };
  for (const { query, body } of batches) {
    const { workspace } = query;
    try {
      const { runs, refused } = await send<Schema<"TouchedRuns">>("POST", `/runs:${verb}`, body, query);
      const others = refused.filter(({ kind }) => !/:(already-ended|nothing-to-retry)$/.test(kind ?? ""));
      tally.changed += runs;
      tally.unchanged += refused.length - others.length;
      tally.refusals = tally.refusals.concat(others.map((refusal) => ({ ...refusal, workspace })));
    } catch (thrown) {
      tally.failures.push(`${batches.length > 1 ? `In workspace ${workspace}: ` : ""}${asError(thrown).message}`);
    }
  }
  return tally;
}

/** Says what was done and what was not. `gone` counts the runs that no longer matched. Fails if nothing was done. */
function report(verb: Verb, { changed, unchanged, refusals, failures }: Tally, gone = 0): Outcome {
  const parts = [
    `${plural(changed, "run")} ${WORDS[verb].done}`,
    unchanged > 0 && `${count(unchanged)} ${WORDS[verb].needless}`,
    gone > 0 && `${count(gone)} no longer matched`,
    refusals.length > 0 && `${count(refusals.length)} refused:`,
  ];
  const problems = [...refusals.slice(0, MAX_REFUSALS_SHOWN).map(({ name, detail }) => `${name}: ${detail}`), ...failures];
  const text = [parts.filter(Boolean).join("; "), ...problems].join("\n");
  if (changed === 0 && problems.length > 0) throw new ApiError(409, text);
  return { text, tone: problems.length > 0 ? "warn" : "good" };
}

export function Selection({ runs, filter, matching = 0, select }: SelectionProps) {
  const [extendedFilter, extend] = useState<string>();
  const isAllPages = extendedFilter === withQuery("", filter) && matching > 0;
  const clear = () => select(new Set());
  const changeNamed = async (verb: Verb, targets: RunRow[]) => {
    const batches = byWorkspace(targets).map(({ workspace, names }) => ({ query: { workspace }, body: { names } }));
    const tally = await sendBatches(verb, batches);
    const outcome = report(verb, tally);
    if (tally.failures.length === 0) select(new Set(tally.refusals.map(runKey)));
    return outcome;
  };
  const action = (verb: Verb, targets: RunRow[], detail = "") => {
    const { label, look } = WORDS[verb];
    const button = { label, look, workspace: runs[0]?.workspace };
    if (isAllPages) {
      return (
        <ActionButton
          {...button}
          dialog={(close) => <ChangeMatching verb={verb} filter={filter} onDone={clear} onClose={close} />}
        />
      );
    }
    return (
      targets.length > 0 && (
        <Action
          {...button}
          title={`${label} ${plural(targets.length, "run")}${detail}`}
          commands={byWorkspace(targets).map(({ workspace, names }) => command("run", verb, ...names, ...inWorkspace(workspace)))}
          run={() => changeNamed(verb, targets)}
          needs={targets.some((run) => roleFor(run) === "contributor") ? "contributor" : "operator"}
        />
      )
    );
  };
  const active = runs.filter((run) => !hasEnded(run.state));
  const retriable = runs.filter((run) => run.elements.failed + run.elements.canceled > 0);
  const onNodes = active.reduce((sum, run) => sum + (run.children ?? run.elements).running, 0);
  return (
    <section class="selection row" aria-label="Selected runs">
      <strong>{isAllPages ? `All ${count(matching)} matching runs` : plural(runs.length, "run")}</strong>
      {!isAllPages && matching > runs.length && (
        <button type="button" onClick={() => extend(withQuery("", filter))}>
          Select all {count(matching)} matching
        </button>
      )}
      {!isAllPages && runs.length > 1 && <CompareLink runs={runs} />}
      {action("retry", retriable)}
      {action("cancel", active, `, ${plural(onNodes, "element")} on nodes`)}
      <button type="button" class="plain" onClick={clear}>
        Clear
      </button>
    </section>
  );
}

/** Counts the runs that `verb` would change, in each workspace. `ended` counts those that match but cannot be canceled. */
async function countMatching(verb: Verb, filter: Query, signal: AbortSignal) {
  const wanted = filter.state ? String(filter.state).toLowerCase().split(",") : undefined;
  const open = `Queued,${ON_NODES}`.split(",").filter((state) => wanted?.includes(state.toLowerCase()) ?? true);
  const countIn = async (workspace: string) => {
    const { total, states, watermark } = await get<Schema<"RunCounts">>("/runs:counts", { ...filter, workspace }, signal);
    const expected = verb === "cancel" ? open.reduce((sum, state) => sum + (states[state] ?? 0), 0) : total;
    const query = { ...filter, workspace, ...(verb === "cancel" && { state: open.join() }) };
    return { query, body: { expected, watermark }, ended: total - expected };
  };
  const all = await Promise.all((await listCoveredWorkspaces(signal)).map(countIn));
  return {
    batches: all.filter(({ body }) => body.expected > 0),
    total: all.reduce((sum, { body }) => sum + body.expected, 0),
    ended: all.reduce((sum, { ended }) => sum + ended, 0),
  };
}

type MatchingProps = { verb: Verb; filter: Query; onDone: () => void; onClose: () => void };

/** Changes at most the runs that were counted when the dialog was opened. */
function ChangeMatching({ verb, filter, onDone, onClose }: MatchingProps) {
  const counted = useLoad(verb, (signal) => countMatching(verb, filter, signal), { live: false });
  const { batches = [], total = 0, ended = 0 } = counted.data ?? {};
  const title = `${WORDS[verb].label} ${counted.data ? plural(total, "run") : "runs"}`;
  const change = async () => {
    const tally = await sendBatches(verb, batches);
    const { changed, unchanged, refusals, failures } = tally;
    // More runs may match by now, and the next try must name their number.
    if (failures.length > 0) counted.reload();
    const gone = failures.length > 0 ? 0 : total - changed - unchanged - refusals.length;
    const outcome = report(verb, { ...tally, unchanged: unchanged + ended }, gone);
    onDone();
    return outcome;
  };
  const places = batches.map(({ query, body }) => `${count(body.expected)} in ${query.workspace}`);
  return (
    <Confirmation
      title={title}
      label={title}
      look={WORDS[verb].look}
      commands={[]}
      disabled={!total}
      run={change}
      onClose={onClose}
    >
      <Show of={counted}>
        {() => (
          <p>
            {places.length > 1 && `These are ${new Intl.ListFormat("en").format(places)}. `}
            {ended > 0 && `Besides them, ${count(ended)} matching ${ended === 1 ? "run has" : "runs have"} ended. `}
            Runs that no longer match when you confirm are left alone, and so are those that are submitted from now on.
          </p>
        )}
      </Show>
    </Confirmation>
  );
}

function CompareLink({ runs }: { runs: RunRow[] }) {
  const [first, second] = byWorkspace(runs);
  if (!first || second || runs.length > MAX_COMPARED) {
    return <span class="muted">Compare takes up to {MAX_COMPARED} runs of one workspace</span>;
  }
  return (
    <a class="button primary" href={link("/compare", { runs: first.names.join(), workspace: first.workspace })}>
      Compare
    </a>
  );
}
