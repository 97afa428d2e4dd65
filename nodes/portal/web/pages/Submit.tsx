// Submits the job of an earlier run again, with changes, and tells beforehand where, when and for how much it would run.
import { useEffect, useRef, useState } from "preact/hooks";
import {
  type ApiError,
  asError,
  Card,
  Command,
  command,
  duration,
  Empty,
  Facts,
  Failure,
  go,
  inWorkspace,
  link,
  may,
  money,
  Notice,
  outcome,
  Page,
  type Paged,
  param,
  plural,
  route,
  type Schema,
  Sentence,
  Show,
  send,
  Table,
  useGet,
  useLoad,
  visible,
  workspace,
} from "../parts";
import { flatten } from "./run/cells";
import { Advice, Runs } from "./run/Why";

type Job = Record<string, unknown>;

const FIELDS = {
  command: "Command",
  compute: "Pool",
  experiment_name: "Experiment",
  "resources.cpus": "vCPU",
  "resources.memory": "Memory",
  "resources.gpus": "GPUs",
  "limits.timeout": "Time limit, in seconds",
  "tidegate.priority": "Priority, 0 to 100",
};
const NUMBERS = ["resources.cpus", "resources.gpus", "limits.timeout", "tidegate.priority"];

export function Submit() {
  const like = param("like");
  const run = useGet<Schema<"RunDetails">>(like && route`/runs/${like}`, { workspace: workspace.value }, { live: false });
  return (
    <Page
      title={like ? `Run ${like} again` : "Submit"}
      above={
        like
          ? [
              ["Runs", "/runs"],
              [like, route`/runs/${like}`],
            ]
          : undefined
      }
      about={like && "With the same code and inputs, and your changes"}
    >
      {like ? (
        <Show of={run}>{(old) => <Form key={old.name} old={old} />}</Show>
      ) : (
        <Card>
          <Empty title="A new job needs files from your disk" commands={["tidegate submit -- python3 train.py"]}>
            Submit it from the command line. To repeat a run, open it and choose "Run again".
          </Empty>
        </Card>
      )}
    </Page>
  );
}

/** A copy with one key set. Without a value the key is removed, with the maps that are then empty. */
function withKey(job: Job, [key = "", ...deeper]: string[], value: unknown): Job {
  const { [key]: old, ...others } = job;
  const inner = deeper.length ? withKey(old && typeof old === "object" ? (old as Job) : {}, deeper, value) : value;
  return inner === undefined || (deeper.length && Object.keys(inner as Job).length === 0) ? others : { ...job, [key]: inner };
}

/** What `tidegate submit --like` submits. */
function jobOf(run: Schema<"RunDetails">): Job {
  const kept = {
    name: undefined,
    ...(!run.children && { "tidegate.code_times": run.code_times ?? undefined }),
    ...(run.timeout && !run.children && { "limits.timeout": run.timeout }),
  };
  return Object.entries(kept).reduce((job, [key, value]) => withKey(job, key.split("."), value), run.job as Job);
}

function Form({ old }: { old: Schema<"RunDetails"> }) {
  const first = jobOf(old);
  const [job, setJob] = useState(first);
  const [name, setName] = useState("");
  // What is being typed stands as it is, also while it is no number or no JSON yet.
  const [typed, setTyped] = useState<Record<string, string>>({});
  const [wrongText, setWrongText] = useState("");
  const [sending, setSending] = useState<{ isBusy?: boolean; error?: ApiError }>({});
  const form = useRef<HTMLFormElement>(null);
  const [before, now] = [flatten(first), flatten(job)];
  const isArray = old.count > 1 && !old.gang && !Object.keys(now).some((key) => key.startsWith("tidegate.array"));
  const body = { name: name || undefined, job, count: isArray ? old.count : undefined, workspace: old.workspace };
  const [settled, settle] = useState(JSON.stringify(body));
  useEffect(() => {
    const timer = setTimeout(() => [settle(JSON.stringify(body)), setSending({})], 500);
    return () => clearTimeout(timer);
  }, [JSON.stringify(body)]);
  const preview = useLoad(settled, () => send<Schema<"Preview">>("POST", "/runs:dry-run", JSON.parse(settled)), { live: 15 });
  const pools = useGet<Paged<Schema<"PoolView">>>("/pools", { workspace: old.workspace }, { live: false }).data?.items ?? [];
  const problem = (sending.error ?? preview.error)?.problem;
  const findings = problem?.findings?.length ? problem.findings : problem ? [problem] : [];
  const inputs = Object.keys(before).filter((key) => /^inputs\.[^.]+$/.test(key));
  const hasSteps = before.type === "pipeline" || before.type === "sweep";
  const fields = [
    ...Object.entries(FIELDS).filter(([key]) => !hasSteps || key === "experiment_name"),
    ...inputs.map((key) => [key, `Input ${key.slice(7)}`] as const),
  ];
  const change = (key: string, text: string) => {
    const was = (first.inputs as Job | undefined)?.[key.slice(7)];
    const isScalar = NUMBERS.includes(key) || (inputs.includes(key) && typeof was !== "string");
    const value = !isScalar
      ? text
      : text === "true" || text === "false"
        ? text === "true"
        : Number.isFinite(Number(text))
          ? Number(text)
          : text;
    setJob(withKey(job, key.split("."), text.trim() === "" ? undefined : value));
    setTyped({ [key]: text });
    setWrongText("");
  };
  const changeText = (text: string) => {
    setTyped({ "": text });
    try {
      setJob({ ...JSON.parse(text) });
      setWrongText("");
    } catch (thrown) {
      setWrongText(`This is not JSON: ${(thrown as Error).message}`);
    }
  };
  const submit = async (event: Event) => {
    event.preventDefault();
    if (sending.isBusy || wrongText) return;
    setSending({ isBusy: true });
    try {
      const answer = await send<Schema<"SubmitAnswer">>("POST", "/runs", body);
      go(link(route`/runs/${answer.name}`));
      outcome.value = {
        tone: "good",
        text: [
          answer.known ? `${answer.name} was submitted before; nothing was added` : `Submitted ${answer.name}`,
          ...(answer.warnings ?? []),
        ].join("\n"),
      };
    } catch (thrown) {
      setSending({ error: asError(thrown) });
    }
  };
  useEffect(
    () => void (sending.error && form.current?.querySelector<HTMLElement>("[aria-invalid=true]")?.focus()),
    [sending.error],
  );
  const field = (key: string, title: string, value: string, set: (text: string) => void) => {
    const finding = findings.find((found) => found.key?.replace(/^job\./, "") === key);
    const Tag = key === "command" ? "textarea" : "input";
    return (
      <label key={key} for={key} class={key === "command" || key === "name" ? "field whole" : "field"}>
        {visible(title)}
        <Tag
          id={key}
          value={value}
          list={key === "compute" ? "pools" : undefined}
          aria-invalid={!!finding}
          spellcheck={false}
          onInput={(event: Event) => set((event.target as HTMLInputElement).value)}
        />
        {finding && (
          <small class="finding">
            <Sentence text={finding.detail} />
          </small>
        )}
      </label>
    );
  };
  const changes = Object.keys({ ...before, ...now }).filter((key) => before[key] !== now[key]);
  const sets = changes.flatMap((key) => ["--set", `${key}=${now[key] ?? "null"}`]);
  const error = sending.error ?? preview.error;
  return (
    <div class="columns">
      <form
        class="card"
        ref={form}
        onSubmit={submit}
        onKeyDown={(event) => event.key === "Enter" && (event.ctrlKey || event.metaKey) && submit(event)}
      >
        <div class="fields">
          {field("name", "Name, or none for a random one", name, setName)}
          {fields.map(([key, title]) => field(key, title, typed[key] ?? now[key] ?? "", (text) => change(key, text)))}
        </div>
        <datalist id="pools">
          {pools.map((pool) => (
            <option key={pool.name} value={`azureml:${pool.name}`} />
          ))}
        </datalist>
        <details>
          <summary>The whole job as JSON</summary>
          <label class="field">
            <span class="unseen">Job</span>
            <textarea
              rows={16}
              spellcheck={false}
              value={typed[""] ?? JSON.stringify(job, null, 2)}
              onInput={(event) => changeText(event.currentTarget.value)}
            />
          </label>
        </details>
        {wrongText && <Notice tone="bad">{wrongText}</Notice>}
        {!hasSteps && (
          <Command text={command("submit", "--like", old.name, name && "--name", name, ...sets, ...inWorkspace(old.workspace))} />
        )}
        <div class="row end">
          <small>Ctrl+Enter</small>
          <button
            type="submit"
            class="primary"
            aria-busy={sending.isBusy}
            disabled={!!wrongText || !may("contributor", old.workspace)}
          >
            Submit{old.count > 1 && isArray && ` ${plural(old.count, "element")}`}
          </button>
        </div>
      </form>
      <Card title="If you submit it now">
        {error ? <Failure error={error} /> : <Show of={preview}>{(what) => <Forecast preview={what} />}</Show>}
      </Card>
    </div>
  );
}

function Forecast({ preview }: { preview: Schema<"Preview"> }) {
  const { price, steps = [] } = preview;
  const dollars = (amount?: number | null) => amount != null && `${price.is_dedicated_price ? "at most " : ""}${money(amount)}`;
  return (
    <>
      {preview.known && (
        <Notice tone="warn">This very run exists already, so nothing would be added. Give it another name.</Notice>
      )}
      {preview.warnings?.map((text) => (
        <Notice key={text} tone="warn">
          <Sentence text={text} />
        </Notice>
      ))}
      <Advice advice={preview} />
      <Runs before="It would stop" names={preview.stops} />
      <Facts
        items={[
          ["Pool", preview.pool],
          ["Nodes", price.size && `${price.nodes} × ${price.size}, ${price.tier.replace("_", " ")}`],
          ["Price an hour", dollars(price.hourly) || "not known"],
          ["Price in all", dollars(price.total)],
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
