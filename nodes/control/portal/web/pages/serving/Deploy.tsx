// Deploys a model version, either to a new endpoint or in place of the model that an endpoint serves.
import { useState } from "preact/hooks";
import {
  ActionButton,
  ApiError,
  Confirmation,
  command,
  Failure,
  Field,
  get,
  go,
  inWorkspace,
  isJson,
  link,
  may,
  Notice,
  type Paged,
  parseExact,
  roleFor,
  route,
  type Schema,
  send,
  useGet,
} from "../../parts";
import { mainDeployment, useModelChange } from "./model-change";

type Version = Schema<"ModelView">;
type Endpoint = Schema<"EndpointStatus">;

/** The same default as in `tidegate deploy`. It is high because language model servers batch their requests. */
const COMMAND_CONCURRENCY = 64;
/** The menu value for the environment of the model's source run. It cannot be the name of a registered one. */
const RUN_ENVIRONMENT = "/run";
const DEFAULTS = {
  server: "mlflow",
  script: "score.py",
  line: "",
  environment: "",
  pool: "",
  cpus: "1",
  memory: "",
  gpus: "",
  min: "0",
  max: "1",
};
const LABELS = {
  compute: "Pool",
  environment: "Environment",
  "code_configuration.scoring_script": "Script",
  "tidegate.command": "Command",
  "scale_settings.min_instances": "Min instances",
  "scale_settings.max_instances": "Max instances",
  "resources.cpus": "vCPU",
  "resources.memory": "Memory",
  "resources.gpus": "GPUs",
};
type Settings = typeof DEFAULTS;

const modelDefinition = (model: Version) => model.definition ?? {};
const referenceTo = (model: Version) => `azureml:${model.name}:${model.version}`;

export function Deploy({ model }: { model: Version }) {
  return (
    <ActionButton
      label="Deploy"
      look="primary"
      workspace={model.workspace}
      dialog={(close) => <DeployDialog model={model} onClose={close} />}
    />
  );
}

function DeployDialog({ model, onClose }: { model: Version; onClose: () => void }) {
  const scope = { workspace: model.workspace };
  const id = `${model.name}:${model.version}`;
  const [name, setName] = useState(model.name.replace(/\W/g, "-").slice(0, 64));
  const [settings, setSettings] = useState({ ...DEFAULTS, server: listServers(model)[0]?.[0] ?? "" });
  const endpoints = useGet<Paged<Endpoint>>("/endpoints:status", scope, { live: false });
  const known = endpoints.data?.items.find((endpoint) => endpoint.name === name);
  const replaced = known && mainDeployment(known);
  const replacement = useModelChange(known, replaced?.name, model);
  const isAllowed = !known || may(roleFor(known), model.workspace);
  const deploy = async () => {
    if (replaced) await replacement.send?.();
    else await createDeployment(model, name, settings, known);
    go(link(route`/endpoints/${name}`, scope));
    return `Deploying ${id} to ${name}`;
  };
  const options = formatOptions(settings);
  const creation = options
    ? [command("deploy", id, "--name", name, ...options, "--no-key", ...inWorkspace(model.workspace))]
    : [];
  const error = endpoints.error ?? replacement.error;
  return (
    <Confirmation
      title={`Deploy ${id}`}
      label={replaced ? "Replace the model" : "Deploy"}
      labels={LABELS}
      disabled={!endpoints.data || !isAllowed || (!!replaced && !replacement.send)}
      run={deploy}
      onClose={onClose}
      commands={replaced ? replacement.commands : creation}
    >
      <Field
        label="Endpoint"
        required
        value={name}
        onChange={setName}
        suggestions={endpoints.data?.items.map((endpoint) => endpoint.name) ?? []}
      />
      {error && <Failure error={error} />}
      {!isAllowed ? (
        <Notice tone="warn">
          This endpoint is {known?.owner}'s, so only they and operators can change it. Enter another name.
        </Notice>
      ) : replaced ? (
        <Notice tone="warn">
          This endpoint exists. {id} will replace {replaced.model ?? "the model"} in its deployment {replaced.name}, which keeps
          its other settings. For a new endpoint, enter another name.
        </Notice>
      ) : (
        <SettingsFields model={model} settings={settings} onChange={setSettings} />
      )}
    </Confirmation>
  );
}

/** The ways in which a model can be served, the likeliest first. */
function listServers(model: Version): [value: string, text: string][] {
  const { type, lineage } = modelDefinition(model);
  const servers: [string, string][] = [];
  if (type === "mlflow_model") servers.push(["mlflow", "The built-in MLflow server"]);
  if (lineage?.code) servers.push(["script-in-code", "A scoring script in the run's code"]);
  return [...servers, ["script-in-model", "A scoring script in the model's files"], ["command", "A server command"]];
}

function SettingsFields({
  model,
  settings,
  onChange,
}: {
  model: Version;
  settings: Settings;
  onChange: (settings: Settings) => void;
}) {
  const scope = { workspace: model.workspace };
  const pools = useGet<Paged<Schema<"PoolView">>>("/pools", scope, { live: false }).data?.items ?? [];
  const registered = useGet<Paged<Schema<"AssetView">>>("/environments", scope, { live: false }).data?.items ?? [];
  const environments: [string, string][] = [
    ["", modelDefinition(model).type === "mlflow_model" ? "The model's own" : "The node's own software"],
  ];
  if (model.run) environments.push([RUN_ENVIRONMENT, `Same as run ${model.run}`]);
  for (const { name, version } of registered.filter(({ latest }) => latest))
    environments.push([`azureml:${name}:${version}`, `${name}:${version}`]);
  const bound = (key: keyof Settings) => ({
    value: settings[key],
    onChange: (value: string) => onChange({ ...settings, [key]: value }),
  });
  return (
    <>
      <Field label="Serve with" options={listServers(model)} {...bound("server")} />
      {settings.server.startsWith("script") && <Field label="Script with init() and run()" required {...bound("script")} />}
      {settings.server === "command" && (
        <Field
          label="Command"
          required
          rows={2}
          placeholder="vllm serve $TIDEGATE_MODEL_DIR --port $TIDEGATE_PORT"
          {...bound("line")}
        />
      )}
      <Field label="Environment" options={environments} {...bound("environment")} />
      <div class="fields short">
        <Field label="Pool" placeholder="Default" suggestions={pools.map(({ name }) => name)} {...bound("pool")} />
        <Field label="Min instances" required {...bound("min")} />
        <Field label="Max instances" required {...bound("max")} />
        <Field label="vCPU" required {...bound("cpus")} />
        <Field label="Memory" placeholder="No limit" {...bound("memory")} />
        <Field label="GPUs" placeholder="0" {...bound("gpus")} />
      </div>
    </>
  );
}

/** The equivalent options of `tidegate deploy`, or `undefined` if that command cannot name the script or environment. */
function formatOptions({ server, line, environment, pool, cpus, memory, gpus, min, max }: Settings): string[] | undefined {
  if (server.startsWith("script") || environment === RUN_ENVIRONMENT) return undefined;
  const options = {
    instances: `${min}-${max}`,
    cpus,
    memory,
    gpus,
    pool,
    environment,
    command: server === "command" ? line : "",
  };
  return Object.entries(options).flatMap(([option, value]) => (value ? [`--${option}`, value] : []));
}

async function deploymentDefinition(model: Version, settings: Settings) {
  const { path, lineage } = modelDefinition(model);
  // An invalid number is sent as a string, so that the server reports the error.
  const amount = (text: string) => (isJson(text) ? parseExact(text) : text || undefined);
  const keys: Record<string, unknown> = {
    model: referenceTo(model),
    environment: settings.environment || undefined,
    compute: settings.pool || undefined,
    resources: { cpus: amount(settings.cpus), memory: settings.memory || undefined, gpus: amount(settings.gpus) },
    scale_settings: { min_instances: amount(settings.min), max_instances: amount(settings.max) },
  };
  if (settings.environment === RUN_ENVIRONMENT) {
    keys.environment = (
      await get<Schema<"JobCopy">>(route`/runs/${model.run ?? ""}/job`, { workspace: model.workspace })
    ).job.environment;
  }
  if (settings.server.startsWith("script")) {
    keys.code_configuration = {
      code: settings.server === "script-in-code" ? lineage?.code : path,
      scoring_script: settings.script,
    };
  }
  if (settings.server === "command") {
    keys.tidegate = { command: settings.line };
    keys.request_settings = { max_concurrent_requests_per_instance: COMMAND_CONCURRENCY };
  }
  return keys;
}

/** `known` is the endpoint, if it exists without a deployment. A new one is removed again if its deployment is refused. */
async function createDeployment(model: Version, name: string, settings: Settings, known?: Endpoint) {
  const scope = { workspace: model.workspace };
  const definition = await deploymentDefinition(model, settings);
  if (!known) {
    const { items } = await get<Paged<Endpoint>>("/endpoints:status", scope);
    if (items.some((endpoint) => endpoint.name === name))
      throw new ApiError(409, `The endpoint ${name} was created since this dialog was opened. Enter another name.`);
    await send("PUT", route`/endpoints/${name}`, { definition: { auth_mode: "key" } }, scope);
  }
  try {
    await send("PUT", route`/deployments/${name}.default`, { definition }, scope);
  } catch (refusal) {
    const { deployments } = await get<Endpoint>(route`/endpoints/${name}/status`, scope);
    if (!known && deployments.length === 0) await send("DELETE", route`/endpoints/${name}`, undefined, scope);
    throw refusal;
  }
  if (known) await send("POST", route`/endpoints/${name}/traffic`, { traffic: { default: 100 } }, scope);
}
