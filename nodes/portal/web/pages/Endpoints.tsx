// Online endpoints, with their deployments, traffic and instances.
import {
  Action,
  Badge,
  Card,
  Command,
  command,
  Empty,
  Facts,
  figure,
  inWorkspace,
  link,
  Notice,
  Page,
  type Paged,
  RunLink,
  route,
  type Schema,
  Show,
  send,
  Table,
  Time,
  type Tone,
  useGet,
  visible,
  workspace,
} from "../parts";

type Status = Schema<"EndpointStatus">;
type Deployment = Schema<"DeploymentStatus">;

const TONES: Record<string, Tone> = {
  Ready: "good",
  Idle: "idle",
  Failed: "bad",
  Queued: "wait",
  Deleting: "warn",
  Stopping: "warn",
};

// Instances become ready, and requests are counted, without an event of the cluster.
const FRESH = { every: 2 };

const State = ({ of, children }: { of: string; children?: string }) => <Badge tone={TONES[of] ?? "busy"}>{children ?? of}</Badge>;
const ready = (of: Deployment[]) => of.flatMap((one) => one.instances).filter((one) => one.state === "Ready").length;

export function Endpoints() {
  const list = useGet<Paged<Status>>("/endpoints:status", { workspace: workspace.value }, FRESH);
  return (
    <Page title="Endpoints" about={`Models that answer requests in the workspace ${workspace.value ?? "default"}`}>
      <Show of={list}>
        {({ items }) => (
          <Card>
            {items.length === 0 ? (
              <Empty title="No endpoint" commands={["tidegate deploy MODEL"]}>
                An endpoint starts instances when requests come, and stops them afterwards.
              </Empty>
            ) : (
              <Table
                label="Endpoints"
                rows={items}
                rowKey={(one) => one.name}
                columns={[
                  {
                    title: "Name",
                    cell: (one) => <a href={link(route`/endpoints/${one.name}`, { workspace: one.workspace })}>{one.name}</a>,
                  },
                  {
                    title: "Deployments",
                    cell: (one) => (
                      <div class="row">
                        {one.deployments.map(({ name, state }) => (
                          <State key={name} of={state}>{`${name} ${one.traffic[name] ?? 0}% · ${state}`}</State>
                        ))}
                      </div>
                    ),
                  },
                  { title: "Ready instances", cell: (one) => String(ready(one.deployments)) },
                  { title: "Owner", cell: (one) => visible(one.owner) },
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
    <Page title={name} above={[["Endpoints", "/endpoints"]]}>
      <Show of={status}>
        {(it) => (
          <div class="stack">
            {it.deployments.map(
              ({ name, failure, state }) =>
                failure && (
                  <Notice key={name} tone={state === "Failed" ? "bad" : "warn"}>
                    {name}, <Time at={failure.at} />: {visible(failure.reason)}{" "}
                    {failure.run && <RunLink name={failure.run} workspace={it.workspace} />}
                  </Notice>
                ),
            )}
            <Card title="Address">
              <Command
                text={`curl ${location.origin}${it.scoring_path} -H "Authorization: Bearer $KEY" -H 'Content-Type: application/json' --data '{}'`}
              />
              <Facts
                items={[
                  ["Owner", it.owner],
                  [
                    "Keys",
                    it.takes_keys
                      ? it.keys.join(", ") || `None; tidegate endpoint key ${name} makes one`
                      : "Only the tokens of users",
                  ],
                ]}
              />
            </Card>
            <Deployments of={it} />
            <Instances of={it} />
          </div>
        )}
      </Show>
    </Page>
  );
}

function Deployments({ of }: { of: Status }) {
  const mirrored = (name: string) => (of.mirror_traffic[name] ? `, ${of.mirror_traffic[name]}% mirrored` : "");
  const giveAll = ({ name }: Deployment) =>
    of.traffic[name] !== 100 && (
      <Action
        label="Give all traffic"
        title={`Send all requests to ${name}`}
        workspace={of.workspace}
        commands={[command("endpoint", "traffic", of.name, `${name}=100`, ...inWorkspace(of.workspace))]}
        run={() => send("POST", route`/endpoints/${of.name}/traffic`, { traffic: { [name]: 100 } }, { workspace: of.workspace })}
      />
    );
  return (
    <Card title="Deployments">
      <Table
        label="Deployments"
        rows={of.deployments}
        rowKey={(one) => one.name}
        columns={[
          { title: "Name", cell: (one) => one.name },
          { title: "State", cell: (one) => <State of={one.state} /> },
          { title: "Traffic", cell: (one) => `${of.traffic[one.name] ?? 0}%${mirrored(one.name)}` },
          { title: "Model", cell: (one) => visible(one.model ?? "") },
          { title: "Instances", cell: (one) => `${ready([one])} ready, of ${one.min_instances} to ${one.max_instances}` },
          { title: "Requests", cell: (one) => figure(one.requests) },
          { title: "Errors", cell: (one) => figure(one.errors) },
          { title: "Mean latency", cell: (one) => (one.requests ? `${figure(one.mean_latency_micros / 1000)} ms` : "") },
          { title: "Change", cell: giveAll },
        ]}
      />
      <p class="muted">The counts are those of this controller since its start.</p>
    </Card>
  );
}

function Instances({ of }: { of: Status }) {
  const rows = of.deployments.flatMap((one) => one.instances);
  return (
    <Card title="Instances">
      {rows.length === 0 ? (
        <Empty title="No instance runs" />
      ) : (
        <Table
          label="Instances"
          rows={rows}
          rowKey={(one) => one.run}
          columns={[
            { title: "Run", cell: (one) => <RunLink name={one.run} workspace={of.workspace} /> },
            { title: "State", cell: (one) => <State of={one.state} /> },
            { title: "Version", cell: (one) => (one.latest ? "Latest" : "Earlier") },
            { title: "Open requests", cell: (one) => String(one.open_requests) },
          ]}
        />
      )}
    </Card>
  );
}
