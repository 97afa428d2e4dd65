// The form that starts JupyterLab, a terminal or a command, and shows when it would start.
import { useMemo } from "preact/hooks";
import { createStoredSignal } from "../../frame/stored";
import {
  bytes,
  Card,
  Chips,
  command,
  Empty,
  Equivalent,
  escapeInvisible,
  Failure,
  Field,
  get,
  inFormWords,
  inWorkspace,
  linkWithParams,
  may,
  Notice,
  Page,
  type Paged,
  param,
  plural,
  problemAt,
  type Schema,
  Show,
  send,
  useFields,
  useLoad,
  usePreview,
  Warnings,
  workspace,
} from "../../parts";
import { listPartitions } from "../cluster/Partitions";
import { shortenModel } from "../lab/machines";
import { buildPackageEnvironment, normalizeTime, splitGpus, warnOfBareTime } from "../run/changes";
import { Forecast, useSubmission } from "../Submit";
import { Cautions } from "./Cautions";
import { buildCodeRequest, describeFiles, EXPERIMENT, HOME, HomeNotes, listFileOptions, loadFileChoices } from "./Files";
import { describeLab, matchGpus } from "./hardware";
import { SESSION_COMMAND, useNotebooks } from "./OpenLinks";

const IDLE_TIMES: [string, string][] = [
  ["30m", "After 30 minutes"],
  ["1h", "After 1 hour"],
  ["4h", "After 4 hours"],
  ["", "Never"],
];
const LABELS = {
  command: "Command",
  name: "Name",
  compute: "Pool",
  directory: "Directory",
  environment: "Environment",
  "environment.image": "Image",
  "limits.timeout": "Time limit",
  "resources.gpus": "GPUs",
  "tidegate.require.gpu": "GPUs",
  "resources.cpus": "vCPU",
  "resources.memory": "Memory",
};
/** The choices of the previous submission. */
const remembered = createStoredSignal("start");

type Choices = Awaited<ReturnType<typeof loadChoices>>;
type Form = ReturnType<typeof fillForm>;

async function loadChoices(signal: AbortSignal) {
  const scope = { workspace: workspace.value ?? "default" };
  const list = async <Item,>(path: string) => (await get<Paged<Item>>(path, scope, signal)).items;
  const [pools, { gpus }, environments, files] = await Promise.all([
    list<Schema<"PoolView">>("/pools"),
    get<Schema<"GpuTimeline">>("/gpu-timeline", { ...scope, past_hours: 0, future_hours: 1 }, signal),
    list<Schema<"AssetView">>("/environments"),
    loadFileChoices(signal),
  ]);
  return {
    pools,
    gpus,
    environments: environments.filter(({ latest }) => latest),
    files,
  };
}

function fillForm({ gpus, files, environments }: Choices, tool: string) {
  const last: Record<string, string> = JSON.parse(remembered.value || "{}")[tool] ?? {};
  const isOffered =
    !last.environment?.endsWith("@latest") || environments.some(({ name }) => `${name}@latest` === last.environment);
  return {
    name: "",
    script: "",
    gpus: last.gpus ?? (gpus.length > 0 ? "1" : ""),
    time: last.time ?? (tool === "command" ? "" : "4h"),
    pool: "",
    cpus: "",
    memory: "",
    environment: (isOffered ? last.environment : undefined) ?? (tool === "jupyter" ? "packages" : ""),
    packages: last.packages ?? (tool === "jupyter" ? "jupyterlab" : ""),
    image: last.image ?? "",
    idle: last.idle ?? "1h",
    from: files.named ?? (tool === "command" ? "" : HOME),
    directory: "",
  };
}

/** Returns the job's `environment`, and the options of `tidegate submit` that give the same. */
function buildEnvironment({ environment, packages, image }: Form): [unknown, string[]] {
  if (environment.endsWith("@latest")) return [`azureml:${environment}`, ["--environment", environment]];
  if (!environment) return [undefined, []];
  const definition = environment === "image" ? { image } : buildPackageEnvironment(packages);
  return [definition, ["--set", `environment=${JSON.stringify(definition)}`]];
}

function buildJob(form: Form, tool: string, choices: Choices) {
  const isSession = tool !== "command";
  const session = [
    ...SESSION_COMMAND.split(" "),
    tool === "jupyter" && "--jupyter",
    form.idle && "--idle-timeout",
    form.idle,
  ].filter(Boolean);
  const { model, amount } = splitGpus(form.gpus);
  const [environment, environmentOptions] = buildEnvironment(form);
  const files = choices.files.earlier.find(({ name }) => isSession && name === form.from);
  // Text that is no number is sent as it is, so that the server names the mistake.
  const toValue = (text: string) => (Number.isNaN(Number(text)) ? text : Number(text) || undefined);
  const job = {
    command: isSession ? session.join(" ") : form.script,
    experiment_name: isSession ? EXPERIMENT : undefined,
    compute: form.pool || undefined,
    environment,
    resources: { gpus: toValue(amount), cpus: toValue(form.cpus), memory: form.memory || undefined },
    limits: { timeout: toValue(normalizeTime(form.time)) },
    tidegate: {
      require: model && { gpu: model },
      checkpoints: files && [files.address],
    },
  };
  const { gpus, time, pool, cpus, memory } = form;
  const named = {
    gpus: job.resources.gpus && gpus,
    time,
    pool,
    cpus,
    memory,
    experiment: job.experiment_name,
    "from-checkpoint": files?.name,
  };
  const options = Object.entries(named).flatMap(([option, value]) => (value ? [`--${option}`, value] : []));
  // From the command line, a command gets these files by being submitted in the terminal of a session.
  if (!isSession && form.from) options.push("--independent");
  return {
    job,
    options: [...options, ...environmentOptions, ...inWorkspace(workspace.value), "--", ...(isSession ? session : [form.script])],
  };
}

export function Start() {
  const features = useNotebooks();
  const choices = useLoad("choices", loadChoices, { live: false });
  const tool = ["terminal", "command"].find((known) => known === param("tool")) ?? "jupyter";
  return (
    <Page title="Start work" about="Choose what you need, and see when it would start.">
      <Chips
        name="tool"
        label="What to start"
        options={[
          ["", "JupyterLab"],
          ["terminal", "Terminal"],
          ["command", "Command"],
        ]}
      />
      <Show of={features}>
        {({ notebooks }) =>
          notebooks || tool === "command" ? (
            <Show of={choices}>{(found) => <StartForm key={tool} tool={tool} choices={found} reload={choices.reload} />}</Show>
          ) : (
            <Card>
              <Empty
                title="Notebooks and terminals are off"
                commands={["tidegate run open NAME jupyter", "tidegate run exec NAME"]}
              >
                An operator enables them with <code>http.notebook_domain</code> in the server's configuration. Until then, you can{" "}
                <a href={linkWithParams({ tool: "command" })}>submit a command</a>, or enter a run from the command line.
              </Empty>
            </Card>
          )
        }
      </Show>
    </Page>
  );
}

function StartForm({ tool, choices, reload }: { tool: string; choices: Choices; reload: () => void }) {
  const [form, bind] = useFields(() => fillForm(choices, tool));
  // The name is the idempotency key of a submission, so it is chosen here.
  const suggested = useMemo(() => `${tool === "command" ? "run" : tool}-${Math.random().toString(36).slice(2, 8)}`, []);
  const name = form.name.trim() || suggested;
  const match = form.pool ? {} : matchGpus(form.gpus, choices.gpus, choices.pools);
  const { job, options } = buildJob({ ...form, pool: match.pool ?? form.pool }, tool, choices);
  const isSession = tool !== "command";
  const scope = { workspace: workspace.value };
  const wanted = !isSession && form.from ? buildCodeRequest(choices.files, form.from, form.directory) : undefined;
  const code = usePreview<Schema<"SessionCode">>(wanted && "/session-code", wanted, scope);
  // The preview of the code may be old, so the files are taken again at the submission.
  const addCode = async () => {
    const { path } = await send<Schema<"SessionCode">>("POST", "/session-code", wanted, scope);
    return { name, job: { ...job, code: path } };
  };
  const previewPath = job.command ? "/runs:dry-run" : undefined;
  const { preview, submit, isBusy, refusal, forgetRefusal } = useSubmission(
    "/runs",
    previewPath,
    { name, job },
    wanted && addCode,
  );
  const error = (wanted && code.error) ?? refusal ?? preview.error;
  const start = (event: Event) => {
    const { gpus, time, environment, packages, image, idle } = form;
    remembered.value = JSON.stringify({
      ...JSON.parse(remembered.value || "{}"),
      [tool]: { gpus, time, environment, packages, image, idle },
    });
    submit(event);
  };
  const afterHomeChange = () => {
    forgetRefusal();
    preview.reload();
    reload();
  };
  const environments: [string, string][] = [
    ["", "The machine's own programs"],
    ["packages", "Python packages"],
    ["image", "A container image"],
    ...choices.environments.map((known): [string, string] => [`${known.name}@latest`, known.name]),
  ];
  const models = new Set(choices.gpus.flatMap(({ model }) => (model ? `${shortenModel(model)}:1` : [])));
  const lack = error && match.lack;
  return (
    <div class="columns">
      <form class="card" onSubmit={start}>
        {choices.gpus.length > 0 && <small>{escapeInvisible(describeLab(choices.gpus))}</small>}
        <div class="fields">
          {tool === "command" && (
            <Field
              label="Command"
              rows={3}
              required
              placeholder="nvidia-smi"
              problem={problemAt("command", error, LABELS)}
              {...bind("script")}
            />
          )}
          <Field
            label="GPUs"
            placeholder="None; or 2, 0.5, A100:1"
            suggestions={[...models]}
            problem={lack ? "The lab has no such machine" : problemAt("resources.gpus", error, LABELS)}
            {...bind("gpus")}
          />
          <Field
            label="Time limit"
            placeholder="Such as 90m or 4h"
            problem={problemAt("limits.timeout", error, LABELS) && "Enter a time with its unit, such as 90m or 4h"}
            {...bind("time")}
          />
          <Field label="Environment" options={environments} {...bind("environment")} />
          {form.environment === "packages" && (
            <Field label="Packages" required placeholder="jupyterlab torch" {...bind("packages")} />
          )}
          {form.environment === "image" && <Field label="Image" required {...bind("image")} />}
          {tool !== "command" && <Field label="Stop when unused" options={IDLE_TIMES} {...bind("idle")} />}
          <Field label="Name" placeholder={suggested} problem={problemAt("name", error, LABELS)} {...bind("name")} />
          <Field label="Files" wide options={listFileOptions(choices.files, isSession)} {...bind("from")} />
          {wanted && (
            <Field
              label="Directory"
              placeholder="All files"
              problem={problemAt("directory", error, LABELS)}
              {...bind("directory")}
            />
          )}
        </div>
        {param("from") && !choices.files.named && <Warnings texts={[`${param("from")} has no stored files.`]} />}
        {wanted && code.data && (
          <small>
            {plural(code.data.files, "file")}, {bytes(code.data.bytes)}.
            {code.data.left_out.length > 0 && ` Left out: ${code.data.left_out.join(", ")}.`}
          </small>
        )}
        <details>
          <summary>Pool, CPUs and memory</summary>
          <div class="fields">
            <Field
              label="Pool"
              options={[
                ["", "Automatic"],
                ["serverless", "serverless: a VM size is chosen"],
                ...choices.pools.flatMap(listPlaces),
              ]}
              {...bind("pool")}
            />
            <Field
              label="vCPU"
              placeholder="The pool's default"
              problem={problemAt("resources.cpus", error, LABELS)}
              {...bind("cpus")}
            />
            <Field
              label="Memory"
              placeholder="Such as 32Gi"
              problem={problemAt("resources.memory", error, LABELS)}
              {...bind("memory")}
            />
          </div>
        </details>
        <small>{describeFiles(choices.files, form.from, isSession)}</small>
        <Equivalent commands={[command("submit", "--name", name, ...options)]} />
        <div class="row end">
          <button type="submit" class="primary" aria-busy={isBusy} disabled={!may("contributor")}>
            {tool === "command" ? "Submit" : "Start"}
          </button>
        </div>
      </form>
      <Card title="Forecast">
        <Warnings texts={warnOfBareTime(form.time)} />
        <Cautions
          pool={choices.pools.find((pool) => pool.name === preview.data?.pool)}
          gpus={Number(job.resources.gpus) || 0}
          isSession={tool !== "command"}
        />
        {!may("contributor") ? (
          <p class="muted">Starting work needs the role contributor.</p>
        ) : !job.command ? (
          <p class="muted">Enter a command to see when it would start.</p>
        ) : lack ? (
          <Notice tone="bad">{escapeInvisible(lack)}</Notice>
        ) : error ? (
          <Failure error={inFormWords(error, LABELS)} />
        ) : (
          <Show of={preview}>{(found) => <Forecast preview={found} />}</Show>
        )}
        {isSession && form.from === HOME && <HomeNotes home={choices.files.home} onChange={afterHomeChange} />}
      </Card>
    </div>
  );
}

/** Lists a pool and its partitions as choices. The server takes the name of a partition in place of its pool's. */
function listPlaces(pool: Schema<"PoolView">): [string, string][] {
  const others = listPartitions(pool).filter(({ name }) => name !== pool.name);
  return [[pool.name, pool.name], ...others.map(({ name }): [string, string] => [name, `${pool.name}: partition ${name}`])];
}
