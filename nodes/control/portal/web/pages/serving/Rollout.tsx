// The actions that roll a model out: a further deployment, the split of the traffic, a rollback, and a deletion.
import {
  Action,
  ActionButton,
  ApiError,
  Confirmation,
  checkWholeNumber,
  command,
  Field,
  get,
  inWorkspace,
  Notice,
  type Paged,
  roleFor,
  route,
  type Schema,
  send,
  useEdits,
  useFields,
  useGet,
} from "../../parts";
import { mainDeployment, useModelChange } from "./model-change";

type Endpoint = Schema<"EndpointStatus">;
type Props = { endpoint: Endpoint };
type DialogProps = Props & { onClose: () => void };

export const rightsFor = (endpoint: Endpoint) => ({ needs: roleFor(endpoint), workspace: endpoint.workspace }) as const;

export function AddDeployment({ endpoint }: Props) {
  return (
    <ActionButton
      {...rightsFor(endpoint)}
      label="Add a deployment"
      dialog={(close) => <AddDialog endpoint={endpoint} onClose={close} />}
    />
  );
}

function AddDialog({ endpoint, onClose }: DialogProps) {
  const base = mainDeployment(endpoint);
  const versions =
    useGet<Paged<Schema<"ModelView">>>("/models", { workspace: endpoint.workspace }, { live: false }).data?.items ?? [];
  const nameOf = (model: Schema<"ModelView">) => `${model.name}:${model.version}`;
  const newest = versions.find(({ name, latest }) => latest && base?.model?.startsWith(`${name}:`));
  const [form, bind] = useEdits({ name: "", model: newest ? nameOf(newest) : "" });
  const model = versions.find((known) => nameOf(known) === form.model);
  const isTaken = endpoint.deployments.some(({ name }) => name === form.name);
  const change = useModelChange(endpoint, form.name, model);
  return (
    <Confirmation
      title={`Add a deployment to ${endpoint.name}`}
      label="Add"
      disabled={!change.send || isTaken}
      commands={isTaken ? [] : change.commands}
      run={async () => {
        await change.send?.();
        return `Deploying ${form.model} as ${form.name}, without traffic`;
      }}
      onClose={onClose}
    >
      <div class="fields">
        <Field
          label="Name"
          required
          placeholder="green"
          problem={isTaken ? "This deployment exists" : undefined}
          {...bind("name")}
        />
        <Field
          label="Model"
          options={[
            ["", "Choose one"],
            ...versions.toReversed().map((known): [string, string] => [nameOf(known), nameOf(known)]),
          ]}
          {...bind("model")}
        />
      </div>
      {change.error && <Notice tone="bad">{change.error.message}</Notice>}
      <p>It takes its other settings from {base?.name}, and gets no requests until you split the traffic.</p>
    </Confirmation>
  );
}

export function SplitTraffic({ endpoint }: Props) {
  return (
    <ActionButton
      {...rightsFor(endpoint)}
      label="Split traffic"
      dialog={(close) => <SplitDialog endpoint={endpoint} onClose={close} />}
    />
  );
}

function SplitDialog({ endpoint, onClose }: DialogProps) {
  const names = endpoint.deployments.filter(({ state }) => state !== "Deleting").map(({ name }) => name);
  const useShares = (before: Record<string, number>) => {
    const [texts, bind] = useFields(() => Object.fromEntries(names.map((name) => [name, String(before[name] ?? 0)])));
    const shares = Object.fromEntries(names.map((name) => [name, Number(texts[name])]));
    const isChanged = names.some((name) => shares[name] !== (before[name] ?? 0));
    const check = (name: string) =>
      checkWholeNumber(texts[name] ?? "") ?? (Number(texts[name]) > 100 ? "Enter at most 100" : undefined);
    return {
      shares: isChanged ? shares : undefined,
      total: Object.values(shares).reduce((sum, share) => sum + share, 0),
      isValid: !names.some(check),
      field: (name: string) => ({ ...bind(name), value: texts[name] ?? "", problem: check(name) }),
    };
  };
  const [traffic, mirror] = [useShares(endpoint.traffic), useShares(endpoint.mirror_traffic)];
  const isWhole = !traffic.shares || traffic.total === 100;
  const isValid = traffic.isValid && mirror.isValid && isWhole && !!(traffic.shares || mirror.shares);
  const format = (shares = {}) => Object.entries(shares).map((pair) => pair.join("="));
  const options = [...format(traffic.shares), ...format(mirror.shares).flatMap((pair) => ["--mirror", pair])];
  const body = { traffic: traffic.shares, mirror_traffic: mirror.shares };
  return (
    <Confirmation
      title={`Split the traffic of ${endpoint.name}`}
      label="Save"
      labels={{ traffic: "Requests", mirror_traffic: "Copies" }}
      disabled={!isValid}
      commands={isValid ? [command("endpoint", "traffic", endpoint.name, ...options, ...inWorkspace(endpoint.workspace))] : []}
      run={() => send("POST", route`/endpoints/${endpoint.name}/traffic`, body, { workspace: endpoint.workspace })}
      onClose={onClose}
    >
      {names.map((name) => (
        <div key={name} class="fields">
          <Field label={`Requests to ${name}, in %`} {...traffic.field(name)} />
          <Field label={`Copies to ${name}, in %`} {...mirror.field(name)} />
        </div>
      ))}
      {traffic.isValid && !isWhole && (
        <Notice tone="warn">The requests add up to {traffic.total}%, and must add up to 100%.</Notice>
      )}
      <small>The answer to a copy is counted, but no caller gets it.</small>
    </Confirmation>
  );
}

export function DeploymentActions({ endpoint, deployment }: Props & { deployment: Schema<"DeploymentStatus"> }) {
  const { name, rollback, state } = deployment;
  const scope = { workspace: endpoint.workspace };
  const path = route`/deployments/${endpoint.name}.${name}`;
  const commands = (...args: string[]) => [command(...args, ...inWorkspace(endpoint.workspace))];
  const rollBack = async () => {
    const { deployments } = await get<Endpoint>(route`/endpoints/${endpoint.name}/status`, scope);
    if (deployments.find((known) => known.name === name)?.rollback?.version !== rollback?.version)
      throw new ApiError(409, `Deployment ${name} has changed since this dialog was opened. Close it, and look again.`);
    await send("POST", `${path}/rollback`, undefined, scope);
  };
  if (state === "Deleting") return null;
  return (
    <span class="row">
      {endpoint.traffic[name] !== 100 && (
        <Action
          {...rightsFor(endpoint)}
          label="Route all traffic"
          title={`Send all requests to ${name}`}
          commands={commands("endpoint", "traffic", endpoint.name, `${name}=100`)}
          run={() => send("POST", route`/endpoints/${endpoint.name}/traffic`, { traffic: { [name]: 100 } }, scope)}
        />
      )}
      {rollback && (
        <Action
          {...rightsFor(endpoint)}
          label="Roll back"
          title={`Roll ${name} back${rollback.model ? ` to ${rollback.model}` : ""}`}
          commands={commands("endpoint", "rollback", endpoint.name, "--deployment", name)}
          run={rollBack}
        >
          <p>The deployment gets the model, code and settings of its last earlier version that worked.</p>
        </Action>
      )}
      {!endpoint.traffic[name] && !endpoint.mirror_traffic[name] && (
        <Action
          {...rightsFor(endpoint)}
          label="Remove"
          title={`Remove the deployment ${name}`}
          look="danger"
          commands={commands("deployment", "delete", `${endpoint.name}.${name}`)}
          run={() => send("DELETE", path, undefined, scope)}
        >
          <p>Its instances stop once they have answered their requests. Its model is kept.</p>
        </Action>
      )}
    </span>
  );
}
