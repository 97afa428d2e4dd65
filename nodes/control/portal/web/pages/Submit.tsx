// The form that resubmits an earlier run's job with changes, and previews its pool, start time and cost. The server
// copies the job, so only the user's edits are sent, as text.
import { useEffect, useMemo, useState } from "preact/hooks";
import {
  type ApiError,
  asError,
  bytes,
  Card,
  command,
  duration,
  Equivalent,
  Facts,
  Failure,
  Field,
  go,
  inFormWords,
  inWorkspace,
  link,
  may,
  money,
  Notice,
  outcome,
  Page,
  type Paged,
  param,
  problemAt,
  Redirect,
  route,
  type Schema,
  Show,
  send,
  Table,
  toText,
  useGet,
  useLoad,
  usePreview,
  Warnings,
  workspace,
} from "../parts";
import { isVariable } from "./run/cells";
import { buildPackageEnvironment, flattenSettings, formatChanges, formatTime, warnOfBareTime } from "./run/changes";
import { Advice, Runs } from "./run/Why";
import { loadSessionFiles } from "./start/Files";
import { SESSION_COMMAND } from "./start/OpenLinks";

const COMMAND_FIELDS = {
  command: "Command",
  compute: "Pool",
  experiment_name: "Experiment",
  "resources.cpus": "vCPU",
  "resources.memory": "Memory",
  "resources.gpus": "GPUs",
  "limits.timeout": "Time limit",
  "tidegate.priority": "Priority, 0 to 100",
};
const PIPELINE_FIELDS = { experiment_name: "Experiment", "settings.default_compute": "Default pool" };
const SWEEP_FIELDS = {
  "trial.command": "Command",
  compute: "Pool",
  experiment_name: "Experiment",
  "limits.max_total_trials": "Trials",
  "limits.max_concurrent_trials": "Concurrent trials",
};
const MAX_OTHER_FIELDS = 300;

export function Submit() {
  const like = param("like");
  const copy = useGet<Schema<"JobCopy">>(like && route`/runs/${like}/job`, { workspace: workspace.value }, { live: false });
  if (!like) return <Redirect to={link("/start", { tool: "command" })} />;
  return (
    <Page
      title={`Run ${like} again`}
      above={[
        ["Runs", "/runs"],
        [like, route`/runs/${like}`],
      ]}
      about="A new run of the same job, with your changes"
    >
      <Warnings texts={copy.data?.warnings} />
      <Show of={copy}>{(found) => <Form key={like} original={like} copy={found} />}</Show>
    </Page>
  );
}

/** The fields that a kind of job always shows, and the key by which it asks for the reuse of earlier results. */
function chooseLayout(job: Schema<"JobCopy">["job"]): { titles: Record<string, string>; reuseKey?: string } {
  if (job.command) return { titles: COMMAND_FIELDS };
  if (job.trial) return { titles: SWEEP_FIELDS, reuseKey: "is_deterministic" };
  // Only AutoML and parallel jobs have a `task` key.
  const titles = job.task ? { compute: "Pool", experiment_name: "Experiment" } : PIPELINE_FIELDS;
  return { titles, reuseKey: job.type === "automl" ? "is_deterministic" : "settings.is_deterministic" };
}

/** `complete` returns what is submitted in place of `request`, if some of it can only be known then. */
export function useSubmission(
  path: string,
  previewPath: string | undefined,
  request: unknown,
  complete?: () => Promise<unknown>,
) {
  const scope = { workspace: workspace.value };
  const current = JSON.stringify(request);
  const preview = usePreview<Schema<"Preview">>(previewPath, request, scope);
  const [isBusy, setBusy] = useState(false);
  const [refused, setRefused] = useState<{ request: string; error: ApiError }>();
  const submit = async (event: Event) => {
    event.preventDefault();
    if (isBusy) return;
    setBusy(true);
    try {
      const body = complete ? await complete() : request;
      const { name, known, warnings = [] } = await send<Schema<"SubmitAnswer">>("POST", path, body, scope);
      go(link(route`/runs/${name}`));
      const message = known ? `${name} was submitted before; nothing was added` : `Submitted ${name}`;
      outcome.value = { tone: "good", text: [message, ...warnings].join("\n") };
    } catch (thrown) {
      setRefused({ request: current, error: asError(thrown) });
      setBusy(false);
    }
  };
  const refusal = refused?.request === current ? refused.error : undefined;
  return { preview, submit, isBusy, refusal, forgetRefusal: () => setRefused(undefined) };
}

function Form({ original, copy }: { original: string; copy: Schema<"JobCopy"> }) {
  const settings = useMemo(() => new Map(flattenSettings(copy.job)), [copy]);
  const { titles, reuseKey } = chooseLayout(copy.job);
  const [name, setName] = useState("");
  const [typed, setTyped] = useState<Record<string, string>>({});
  const [more, setMore] = useState("");
  const [packages, setPackages] = useState("");
  const [showsVariables, setShowsVariables] = useState(false);
  const hasReused = !!reuseKey && toText(settings.get(reuseKey) ?? "") === "true";
  const [reuses, setReuses] = useState(hasReused);
  const run = useGet<Schema<"RunDetails">>(route`/runs/${original}`, { workspace: workspace.value }, { live: false }).data;
  const before = (key: string) => {
    const text = toText(settings.get(key) ?? "");
    return key === "limits.timeout" && /^\d+$/.test(text) ? formatTime(Number(text)) : text;
  };
  // A session outside a home continues with its own files, and not with those that it started from.
  const hasOwnFiles = toText(settings.get("command") ?? "").includes(SESSION_COMMAND) && !settings.get("tidegate.home");
  const files = useLoad(
    hasOwnFiles ? original : undefined,
    (signal) => loadSessionFiles(original, signal).then((own) => ({ own })),
    { live: false },
  );
  const isReady = !hasOwnFiles || !!files.data;
  const changes = [
    ...(files.data?.own ? [`tidegate.checkpoints=["${files.data.own.address}"]`] : []),
    ...Object.entries(typed).flatMap(([key, text]) => (text === before(key) ? [] : formatChanges(key, settings.get(key), text))),
    ...(packages.trim() ? [`environment=${JSON.stringify(buildPackageEnvironment(packages))}`] : []),
    ...(reuses === hasReused ? [] : [`${reuseKey}=${reuses || null}`]),
    ...more.split("\n").filter((line) => line.trim()),
  ];
  const path = route`/runs/${original}/resubmit`;
  const { preview, submit, isBusy, refusal } = useSubmission(path, `${path}/dry-run`, { name: name || undefined, changes });
  const error = refusal ?? files.error ?? preview.error;
  useEffect(() => refusal && document.querySelector<HTMLElement>("[aria-invalid=true]")?.focus(), [refusal]);
  const pools = useGet<Paged<Schema<"PoolView">>>("/pools", { workspace: workspace.value ?? "default" }, { live: false });
  const labels = { ...titles, name: "Name", changes: "More changes" };
  const field = (key: string, label = key) => (
    <Field
      key={key}
      label={label}
      isMasked={isVariable(key) && !showsVariables}
      value={typed[key] ?? before(key)}
      onChange={(text) => setTyped({ ...typed, [key]: text })}
      placeholder={before(key) ? undefined : describeDefault(key, run)}
      rows={key.endsWith("command") || before(key).includes("\n") ? 2 : undefined}
      suggestions={key.endsWith("compute") ? (pools.data?.items ?? []).map((pool) => `azureml:${pool.name}`) : undefined}
      problem={problemAt(key, error, labels)}
    />
  );
  const isInput = (key: string) => /^inputs\.[^.]+(\.path)?$/.test(key);
  const others = [...settings.keys()].filter((key) => !isInput(key) && !(key in titles));
  const options = [name && "--name", name, ...changes.flatMap((change) => ["--set", change]), ...inWorkspace(workspace.value)];
  return (
    <div class="columns">
      <form
        class="card"
        onSubmit={submit}
        onKeyDown={(event) => event.key === "Enter" && (event.ctrlKey || event.metaKey) && isReady && submit(event)}
      >
        <div class="fields">
          <Field
            label="Name"
            wide
            placeholder="A random name"
            value={name}
            onChange={setName}
            problem={problemAt("name", error, labels)}
          />
          {Object.entries(titles).map(([key, title]) => field(key, title))}
          {[...settings.keys()].filter(isInput).map((key) => field(key, `Input ${key.split(".")[1]}`))}
          {!reuseKey && (
            <Field
              label="Python packages"
              wide
              placeholder="Such as torch pandas; they replace the run's environment"
              value={packages}
              onChange={setPackages}
            />
          )}
        </div>
        {reuseKey && (
          <label>
            <input type="checkbox" checked={reuses} onChange={() => setReuses(!reuses)} /> Reuse earlier results
          </label>
        )}
        <details>
          <summary>
            {others.length > MAX_OTHER_FIELDS ? `The first ${MAX_OTHER_FIELDS} other settings` : "All other settings"}
          </summary>
          {others.some(isVariable) && (
            <label class="row tight">
              <input type="checkbox" checked={showsVariables} onChange={() => setShowsVariables(!showsVariables)} />
              Show values of variables
            </label>
          )}
          <div class="fields">
            {others.slice(0, MAX_OTHER_FIELDS).map((key) => field(key))}
            <Field
              label="More changes, one KEY=VALUE per line"
              rows={3}
              value={more}
              onChange={setMore}
              problem={problemAt("changes", error, labels)}
            />
          </div>
        </details>
        {files.data?.own && <small>The session continues with the files of {original}.</small>}
        {files.data && !files.data.own && <Warnings texts={[`${original} has no stored files that you may read.`]} />}
        <Equivalent commands={[command("submit", "--like", original, ...options)]} />
        <div class="row end">
          <small>Ctrl+Enter</small>
          <button type="submit" class="primary" aria-busy={isBusy} disabled={!may("contributor") || !isReady}>
            Submit{copy.count && " array"}
          </button>
        </div>
      </form>
      <Card title="Forecast">
        <Warnings texts={warnOfBareTime(typed["limits.timeout"])} />
        {error ? (
          <Failure error={inFormWords(error, labels)} />
        ) : (
          <Show of={preview}>{(found) => <Forecast preview={found} />}</Show>
        )}
      </Card>
    </div>
  );
}

/** Describes what the original run got for a key that its job leaves out. */
function describeDefault(key: string, run?: Schema<"RunDetails">) {
  const value =
    run &&
    {
      compute: run.pool,
      experiment_name: run.experiment,
      "resources.cpus": run.need.vcpu,
      "resources.memory": run.need.memory_mib && bytes(run.need.memory_mib * 2 ** 20),
      "limits.timeout": run.defaults?.time,
      "tidegate.priority": run.priority,
    }[key];
  return value ? `Default: ${value}` : { "resources.gpus": "Such as 2 or A100:1", "limits.timeout": "Such as 90m or 4h" }[key];
}

export function Forecast({ preview }: { preview: Schema<"Preview"> }) {
  const { price, steps = [] } = preview;
  const dollars = (amount?: number | null) => amount != null && `${price.is_dedicated_price ? "at most " : ""}${money(amount)}`;
  return (
    <>
      {preview.known && <Notice tone="warn">This run exists already, so nothing would be added. Give it another name.</Notice>}
      <Warnings texts={preview.warnings} />
      <Advice advice={preview} />
      <Runs before="It would preempt" names={preview.stops} />
      <Facts
        items={[
          ["Pool", preview.pool],
          ["Nodes", price.size && `${price.nodes} × ${price.size}, ${price.tier.replace("_", " ")}`],
          ["Price per hour", dollars(price.hourly) || (price.size && "Unknown")],
          ["Total price", dollars(price.total)],
          ["List price of", price.price_date],
          ["Ends in", preview.ends_in_ms != null && duration(preview.ends_in_ms / 1000)],
        ]}
      />
      {steps.length > 0 && (
        <Table
          label="Steps"
          rows={steps}
          rowKey={({ step }) => step}
          columns={[
            { title: "Step", cell: ({ step }) => step },
            {
              title: "Would be",
              kind: "text",
              cell: (step) =>
                step.reused_from ? `reused from ${step.reused_from}` : `run${step.not_reused ? `: ${step.not_reused}` : ""}`,
            },
          ]}
        />
      )}
    </>
  );
}
