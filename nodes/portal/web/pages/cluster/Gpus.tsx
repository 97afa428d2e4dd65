// The GPU page, which shows who holds each GPU, which GPUs are free, and why the rest are out of service.
import {
  Action,
  Badge,
  bytes,
  Card,
  Chips,
  command,
  Empty,
  escapeInvisible,
  inWorkspace,
  linkWithParams,
  Page,
  type Paged,
  Pager,
  param,
  route,
  type Schema,
  Show,
  send,
  Table,
  type Tone,
  useGet,
  workspace,
} from "../../parts";
import { capitalize, NodeLink, PoolLink, RunLinks } from "./shared";

type Gpu = Schema<"GpuView">;

const TONES: Record<Schema<"GpuState">, Tone> = {
  busy: "busy",
  free: "good",
  foreign: "warn",
  unhealthy: "bad",
  drained: "idle",
  unavailable: "idle",
};

export function Gpus() {
  const filter = { workspace: workspace.value, pool: param("pool"), state: param("state") };
  const list = useGet<Paged<Gpu>>("/gpus", { ...filter, cursor: param("cursor"), limit: 200 }, { every: 5 });
  const states = Object.keys(TONES).map((state): [string, string] => [state, capitalize(state)]);
  return (
    <Page title="GPUs" about="Every GPU with its state, its run and its load.">
      <Chips name="state" label="State" options={[["", "All"], ...states]} />
      <Show of={list}>
        {({ items, next_cursor }) => (
          <Card>
            {items.length > 0 ? (
              <GpuTable gpus={items} withNode />
            ) : filter.state || filter.pool ? (
              <Empty title="No GPUs match">
                <a href={linkWithParams({ state: undefined, pool: undefined, cursor: undefined })}>Clear filters</a>
              </Empty>
            ) : (
              <Empty title="No node has a GPU at the moment" commands={["tidegate token create --for worker --pool lab"]}>
                Let your servers join a pool.
              </Empty>
            )}
            <Pager shown={items.length} next={next_cursor} />
          </Card>
        )}
      </Show>
    </Page>
  );
}

/** Shows the GPUs of one node. */
export function NodeGpus({ node }: { node: Schema<"NodeView"> }) {
  const list = useGet<Paged<Gpu>>("/gpus", { workspace: node.workspace, node: node.name }, { every: 5 });
  return (
    <Card title="GPUs">
      <Show of={list}>{({ items }) => <GpuTable gpus={items} withNode={false} />}</Show>
    </Card>
  );
}

function GpuTable({ gpus, withNode }: { gpus: Gpu[]; withNode: boolean }) {
  const listRuns = (gpu: Gpu) => gpu.holders.map(({ run, element }) => (element == null ? run : `${run}[${element}]`));
  const listOwners = (gpu: Gpu) => [...new Set(gpu.holders.map((holder) => holder.owner))].join(", ");
  return (
    <Table
      label="GPUs"
      rows={gpus}
      rowKey={(gpu) => `${gpu.node}/${gpu.device}`}
      columns={[
        withNode && { title: "Node", kind: "name", cell: (gpu) => <NodeLink name={gpu.node} label={gpu.machine} /> },
        { title: "GPU", kind: "number", cell: (gpu) => String(gpu.device) },
        withNode && { title: "Pool", minor: true, cell: (gpu) => <PoolLink name={gpu.pool} workspace={gpu.workspace} /> },
        { title: "Model", minor: true, cell: (gpu) => escapeInvisible(gpu.model ?? "") },
        { title: "State", cell: (gpu) => <Badge tone={TONES[gpu.state]}>{capitalize(gpu.state)}</Badge> },
        {
          title: "Run or reason",
          kind: "text",
          cell: (gpu) => (
            <>
              <RunLinks names={listRuns(gpu)} workspace={gpu.workspace} />
              {escapeInvisible(gpu.reason ?? "")}
            </>
          ),
        },
        { title: "User", minor: true, cell: (gpu) => escapeInvisible(listOwners(gpu)) },
        { title: "Load", kind: "number", minor: true, cell: (gpu) => (gpu.load_percent == null ? "" : `${gpu.load_percent}%`) },
        { title: "Memory", kind: "number", minor: true, cell: formatMemory },
        !withNode && { title: "Service", cell: (gpu) => <DrainGpu gpu={gpu} /> },
      ]}
    />
  );
}

function formatMemory({ memory_mib: used, total_memory_mib: total }: Gpu) {
  return [used, total].flatMap((mib) => (mib == null ? [] : bytes(mib * 2 ** 20))).join(" of ");
}

function DrainGpu({ gpu }: { gpu: Gpu }) {
  const verb = gpu.is_drained ? "resume" : "drain";
  const device = String(gpu.device);
  const path = route`/nodes/${gpu.node}/gpus/${device}/${verb}`;
  return (
    <Action
      label={`${capitalize(verb)} GPU ${device}`}
      title={`${capitalize(verb)} GPU ${device} of ${gpu.machine ?? gpu.node}`}
      needs="operator"
      workspace={gpu.workspace}
      commands={[command("node", verb, gpu.node, "--gpu", device, ...inWorkspace(gpu.workspace))]}
      run={() => send("POST", path, gpu.is_drained ? undefined : {}, { workspace: gpu.workspace })}
    >
      <p>
        {gpu.is_drained
          ? "Runs may start on it again, unless it is unhealthy."
          : "No new run gets this GPU. A run that has it continues, and the other GPUs stay in service."}
      </p>
    </Action>
  );
}
