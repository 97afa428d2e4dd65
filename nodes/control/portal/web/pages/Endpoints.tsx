// The pages for online endpoints, with their deployments, traffic and instances.
import {
  Action,
  Badge,
  Card,
  command,
  count,
  Empty,
  escapeInvisible,
  figure,
  formatState,
  go,
  inWorkspace,
  keyInWorkspace,
  link,
  ModelLink,
  Notice,
  nameWorkspaces,
  Page,
  RunLink,
  roleFor,
  route,
  type Schema,
  Sentence,
  Show,
  send,
  Table,
  Time,
  type Tone,
  useGet,
  useWorkspaceList,
  Warnings,
  workspace,
  workspaceColumn,
} from "../parts";
import { Access } from "./serving/Access";
import { AddDeployment, DeploymentActions, SplitTraffic } from "./serving/Rollout";
import { TestRequest } from "./serving/TestRequest";
import { Traffic } from "./serving/Traffic";

type Status = Schema<"EndpointStatus">;
type Deployment = Schema<"DeploymentStatus">;

const TONES: Record<string, Tone> = {
  Ready: "good",
  Idle: "idle",
  Failed: "bad",
  Queued: "wait",
  Deleting: "warn",
  Stopping: "warn",
  NotResponding: "warn",
};

// The page polls, because the cluster sends no event when an instance becomes ready or a request count changes.
const FRESH = { every: 2 };

const State = ({ of, children }: { of: string; children?: string }) => (
  <Badge tone={TONES[of] ?? "busy"}>{children ?? formatState(of)}</Badge>
);
const countReady = (deployments: Deployment[]) =>
  deployments.flatMap(({ instances }) => instances).filter(({ state }) => state === "Ready").length;
const collectWarnings = (endpoint: Status) => [endpoint, ...endpoint.deployments].flatMap(({ warnings = [] }) => warnings);

export function Endpoints() {
  const list = useWorkspaceList<Status>("/endpoints:status", {}, FRESH);
  return (
    <Page title="Endpoints" about={`Models that answer requests in ${nameWorkspaces()}`}>
      <Warnings texts={list.data?.items.flatMap(collectWarnings)} />
      <Show of={list}>
        {({ items }) => (
          <Card>
            {items.length === 0 ? (
              <Empty title="No endpoints" commands={["tidegate deploy MODEL"]}>
                Open a model and choose "Deploy", or use the command line.
              </Empty>
            ) : (
              <Table
                label="Endpoints"
                rows={items}
                rowKey={keyInWorkspace}
                columns={[
                  {
                    title: "Name",
                    cell: (endpoint) => (
                      <a href={link(route`/endpoints/${endpoint.name}`, { workspace: endpoint.workspace })}>{endpoint.name}</a>
                    ),
                  },
                  workspaceColumn(items),
                  {
                    title: "Deployments",
                    cell: (endpoint) => (
                      <div class="row">
                        {endpoint.deployments.map(({ name, state }) => (
                          <State key={name} of={state}>{`${name} ${endpoint.traffic[name] ?? 0}% · ${state}`}</State>
                        ))}
                      </div>
                    ),
                  },
                  { title: "Ready instances", minor: true, cell: (endpoint) => String(countReady(endpoint.deployments)) },
                  { title: "Owner", minor: true, cell: (endpoint) => escapeInvisible(endpoint.owner) },
                ]}
              />
            )}
          </Card>
        )}
      </Show>
    </Page>
  );
}

export function Endpoint({ name }: { name: string }) {
  const status = useGet<Status>(route`/endpoints/${name}/status`, { workspace: workspace.value }, FRESH);
  return (
    <Page title={name} above={[["Endpoints", "/endpoints"]]} actions={status.data && <DeleteEndpoint endpoint={status.data} />}>
      <Show of={status}>
        {(endpoint) => (
          <>
            <Warnings texts={collectWarnings(endpoint)} />
            {endpoint.deployments.map(
              ({ name, failure, state, pending_model }) =>
                failure && (
                  <Notice key={name} tone={state === "Failed" ? "bad" : "warn"}>
                    {name}
                    {pending_model && ` with ${pending_model}`}, <Time at={failure.at} />: <Sentence text={failure.reason} />{" "}
                    {failure.run && <RunLink name={failure.run} workspace={endpoint.workspace} />}
                  </Notice>
                ),
            )}
            <Deployments endpoint={endpoint} />
            <div class="columns">
              <TestRequest endpoint={endpoint} />
              <div class="stack wide">
                <Access endpoint={endpoint} />
                <Instances endpoint={endpoint} />
              </div>
            </div>
            <Traffic endpoint={endpoint} />
          </>
        )}
      </Show>
    </Page>
  );
}

function DeleteEndpoint({ endpoint }: { endpoint: Status }) {
  const remove = async () => {
    await send("DELETE", route`/endpoints/${endpoint.name}`, undefined, { workspace: endpoint.workspace });
    go(link("/endpoints"), { replace: true });
  };
  return (
    <Action
      label="Delete"
      title={`Delete ${endpoint.name}`}
      look="danger"
      needs={roleFor(endpoint)}
      workspace={endpoint.workspace}
      commands={[command("endpoint", "delete", endpoint.name, ...inWorkspace(endpoint.workspace))]}
      run={remove}
    >
      <p>The endpoint stops answering, and its deployments and keys are deleted. Its models are kept.</p>
    </Action>
  );
}

/** The model that answers, and the one that is meant to replace it. */
function ServedModel({ deployment: { model, pending_model, state } }: { deployment: Deployment }) {
  return (
    <>
      {model && <ModelLink id={model} />}
      {pending_model && (
        <div class="muted">
          <ModelLink id={pending_model} /> {state === "Failed" ? "has failed" : "is starting"}
        </div>
      )}
    </>
  );
}

function Deployments({ endpoint }: { endpoint: Status }) {
  const mirrored = (name: string) => (endpoint.mirror_traffic[name] ? `, ${endpoint.mirror_traffic[name]}% mirrored` : "");
  const actions = endpoint.deployments.length > 0 && (
    <>
      {endpoint.deployments.length > 1 && <SplitTraffic endpoint={endpoint} />}
      <AddDeployment endpoint={endpoint} />
    </>
  );
  return (
    <Card title="Deployments" actions={actions}>
      <Table
        label="Deployments"
        rows={endpoint.deployments}
        rowKey={(deployment) => deployment.name}
        columns={[
          { title: "Name", cell: (deployment) => deployment.name },
          { title: "State", cell: (deployment) => <State of={deployment.state} /> },
          { title: "Traffic", cell: (deployment) => `${endpoint.traffic[deployment.name] ?? 0}%${mirrored(deployment.name)}` },
          { title: "Model", cell: (deployment) => <ServedModel deployment={deployment} /> },
          {
            title: "Instances",
            minor: true,
            cell: (deployment) =>
              `${countReady([deployment])} ready, of ${deployment.min_instances} to ${deployment.max_instances}`,
          },
          { title: "Requests", minor: true, cell: (deployment) => count(deployment.requests) },
          { title: "Errors", minor: true, cell: (deployment) => count(deployment.errors) },
          {
            title: "Mean latency",
            minor: true,
            cell: (deployment) => (deployment.requests ? `${figure(deployment.mean_latency_micros / 1000)} ms` : ""),
          },
          endpoint.deployments.some(({ name, rollback }) => rollback || endpoint.traffic[name] !== 100) && {
            title: "Actions",
            cell: (deployment) => <DeploymentActions endpoint={endpoint} deployment={deployment} />,
          },
        ]}
      />
    </Card>
  );
}

function Instances({ endpoint }: { endpoint: Status }) {
  const rows = endpoint.deployments.flatMap(({ instances }) => instances);
  return (
    <Card title="Instances">
      {rows.length === 0 ? (
        <p class="muted">No instance is running.</p>
      ) : (
        <Table
          label="Instances"
          rows={rows}
          rowKey={(instance) => instance.run}
          columns={[
            { title: "Run", cell: (instance) => <RunLink name={instance.run} workspace={endpoint.workspace} /> },
            { title: "State", cell: (instance) => <State of={instance.state} /> },
            {
              title: "Version",
              minor: true,
              cell: ({ latest, model }) => [latest ? "Latest" : "Earlier", model].filter(Boolean).join(", "),
            },
            { title: "Open requests", minor: true, cell: (instance) => String(instance.open_requests) },
          ]}
        />
      )}
    </Card>
  );
}
