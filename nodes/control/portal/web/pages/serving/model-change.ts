// The change that gives a deployment another model, as a request and as a command.
import { command, inWorkspace, route, type Schema, send, useGet } from "../../parts";
import { flatten } from "../run/cells";

type Endpoint = Schema<"EndpointStatus">;

/** The deployment that gets the most traffic. Among equal ones it is the last, as for `tidegate deploy`. */
export function mainDeployment({ deployments, traffic }: Endpoint) {
  return deployments.toSorted((left, right) => (traffic[left.name] ?? 0) - (traffic[right.name] ?? 0)).at(-1);
}

/** If `deployment` does not exist, it is created from the settings of the main one. `send` is absent until all is known. */
export function useModelChange(endpoint: Endpoint | undefined, deployment = "", model?: Schema<"ModelView">) {
  const exists = endpoint?.deployments.some(({ name }) => name === deployment);
  const base = exists ? deployment : endpoint && mainDeployment(endpoint)?.name;
  const scope = { workspace: endpoint?.workspace };
  const path = endpoint && base && route`/deployments/${endpoint.name}.${base}/versions/latest`;
  const { data, error } = useGet<Schema<"AssetView">>(path, scope, { live: false });
  if (!endpoint || !deployment || !model || !data) return { commands: [], error };

  // If the scoring script came from the old model's files, take it from the new model's files.
  const before = flatten(data.definition);
  const code = before["code_configuration.code"];
  const hasScriptInModel = code && code === before["pinned.job.inputs.model.path"];
  const settings = hasScriptInModel ? [`code_configuration.code=${model.definition?.path}`] : [];
  const id = `${model.name}:${model.version}`;
  const body: Schema<"DeploymentChange"> = { changes: [`model=azureml:${id}`, ...settings], like: exists ? undefined : base };
  const options = ["--name", endpoint.name, "--deployment", deployment, ...settings.flatMap((change) => ["--set", change])];
  return {
    commands: [command("deploy", id, ...options, "--keep-traffic", "--no-key", ...inWorkspace(endpoint.workspace))],
    send: () => send("POST", route`/deployments/${endpoint.name}.${deployment}/set`, body, scope),
  };
}
