// The node pages, which show the nodes that are broken, idle or about to be released, and why.
import { useMemo } from "preact/hooks";
import {
  bytes,
  Card,
  Chips,
  count,
  duration,
  Empty,
  escapeInvisible,
  Facts,
  hourly,
  link,
  linkWithParams,
  Meter,
  Notice,
  Page,
  type Paged,
  Pager,
  param,
  plural,
  type Query,
  type Schema,
  Search,
  Sentence,
  Show,
  Table,
  Tags,
  Time,
  useGet,
  workspace,
} from "../../parts";
import { NodeGpus } from "../lab/Gpus";
import { NodeMap } from "./NodeMap";
import { capitalize, Drain, Events, NODE_TONES, NodeBadge, NodeLink, PoolLink, RunLinks } from "./shared";

type Node = Schema<"NodeView">;
type Groups = Paged<Schema<"NodeMapGroup">>;

const SILENT = "Its agent is not responding. If that lasts about a minute, the node is given up and its runs are queued again.";
const explainState = (node: Node) => node.reason ?? (node.state === "silent" ? SILENT : undefined);

export function Nodes() {
  return (
    <Page title="Nodes" about="Each square is a VM, a machine, or a process that stands for one.">
      <NodeList of={{ workspace: workspace.value, pool: param("pool") }} />
    </Page>
  );
}

/** The map and the table. `boot` is the time in which a new node is ready. */
export function NodeList({ of, boot }: { of: Query; boot?: number | null }) {
  const filter = { ...of, run: param("run") };
  const map = useGet<Groups>("/nodes:map", filter);
  const list = useGet<Paged<Node>>(
    "/nodes",
    { ...filter, state: param("state"), cursor: param("cursor"), limit: 100 },
    { every: 10 },
  );
  const chosen = useGet<Node>(param("node") && `/nodes/${encodeURIComponent(param("node") ?? "")}`).data;
  const run = chosen?.runs[0]?.replace(/\[\d+\]$/, "");
  const siblings = useGet<Groups>(run && "/nodes:map", { workspace: chosen?.workspace, run }).data;
  const marked = useMemo(() => {
    const inState = map.data?.items.flatMap(({ nodes, states }) => nodes.filter((_, at) => states[at] === param("state")));
    if (chosen) return new Set([Number(chosen.name.slice(1)), ...(siblings?.items.flatMap((group) => group.nodes) ?? [])]);
    return param("state") ? new Set(inState) : undefined;
  }, [chosen?.name, siblings, param("state") && map.data, param("state")]);
  const states = map.data?.items.flatMap((group) => group.states) ?? [];
  const amount = (wanted?: string) => states.filter((state) => !wanted || state === wanted).length;
  if (map.data?.items.length === 0 && !filter.run) {
    return (
      <Card>
        <Empty title="No nodes at the moment">
          Pools get nodes when runs need them, and release them afterwards.
          {boot != null && ` A new one is ready in about ${duration(boot)}.`}
        </Empty>
      </Card>
    );
  }
  const present = Object.keys(NODE_TONES).filter((state) => amount(state) || state === param("state"));
  return (
    <>
      <div class="row">
        <Chips
          name="state"
          label="State"
          options={[
            ["", "All", amount()],
            ...present.map((state): [string, string, number] => [state, capitalize(state), amount(state)]),
          ]}
        />
        <Search name="run" label="Filter by run" />
      </div>
      <Show of={map}>
        {({ items }) =>
          items.length > 0 && (
            <Card title="Map">
              <NodeMap groups={items} marked={marked} />
              {chosen && (
                <p class="row">
                  <NodeLink name={chosen.name} label={chosen.machine} /> <NodeBadge state={chosen.state} />
                  <RunLinks names={chosen.runs} workspace={chosen.workspace} />
                  {marked && marked.size > 1 && <span class="muted">{`${run} is on ${plural(marked.size, "node")}`}</span>}
                </p>
              )}
            </Card>
          )
        }
      </Show>
      <Show of={list}>
        {({ items, next_cursor }) => (
          <Card>
            {items.length === 0 ? (
              <Empty title="No nodes match">
                <a href={linkWithParams({ state: undefined, run: undefined, cursor: undefined })}>Clear filters</a>
              </Empty>
            ) : (
              <NodeTable nodes={items} withPool={!of.pool} />
            )}
            <Pager shown={items.length} total={map.data && amount(param("state"))} next={next_cursor} />
          </Card>
        )}
      </Show>
    </>
  );
}

function NodeTable({ nodes, withPool }: { nodes: Node[]; withPool: boolean }) {
  return (
    <Table
      label="Nodes"
      rows={nodes}
      rowKey={(node) => node.name}
      columns={[
        { title: "Node", cell: (node) => <NodeLink name={node.name} /> },
        { title: "State", cell: (node) => <NodeBadge state={node.state} /> },
        withPool && { title: "Pool", kind: "name", cell: (node) => <PoolLink name={node.pool} workspace={node.workspace} /> },
        nodes.some((node) => node.machine) && { title: "Machine", kind: "name", minor: true, cell: (node) => node.machine },
        nodes.some((node) => node.domain) && { title: "Domain", minor: true, cell: (node) => node.domain },
        {
          title: "Reserved",
          minor: true,
          cell: (node) => <Part has={node.reserved_vcpu ?? 0} of={node.vcpu} unit="vCPU" />,
        },
        {
          title: "Runs",
          kind: "text",
          cell: (node) => (
            <>
              <RunLinks names={node.runs} workspace={node.workspace} />
              <Sentence text={explainState(node) ?? ""} />
              {node.gpu_issues?.map(({ device, state, reason }) => (
                <div key={device}>{escapeInvisible(`GPU ${device} is ${state}${reason ? `: ${reason}` : ""}`)}</div>
              ))}
            </>
          ),
        },
        { title: "Age", kind: "number", minor: true, cell: (node) => duration(Math.floor(node.age_seconds)) },
      ]}
    />
  );
}

function Part({ has, of = 0, unit }: { has: number; of?: number; unit: "vCPU" | "GPUs" | "MiB" | "%" }) {
  const sizes = `${bytes(has * 2 ** 20)} of ${bytes(of * 2 ** 20)}`;
  const text = unit === "MiB" ? sizes : unit === "%" ? `${has} %` : `${count(has)} of ${count(of)} ${unit}`;
  return (
    <span class="amount">
      <span aria-hidden="true">{text}</span>
      <Meter label={text} parts={[{ value: has, paint: "busy" }]} max={of} />
    </span>
  );
}

export function NodePage({ name }: { name: string }) {
  const loaded = useGet<Node>(`/nodes/${encodeURIComponent(name)}`, {}, { every: 5 });
  const node = loaded.data;
  const isNumber = /^n\d+$/.test(name);
  return (
    <Page
      title={node?.machine ? `${node.machine} (${name})` : name}
      above={[["Nodes", "/nodes"]]}
      badge={node && <NodeBadge state={node.state} />}
      actions={node && <Drain kind="node" name={name} workspace={node.workspace} isDrained={node.state === "drained"} />}
    >
      {isNumber && loaded.error?.status === 404 ? (
        <Notice>
          There is no node {name} now. A node that was released keeps its events. <a href={link("/nodes")}>All nodes</a>
        </Notice>
      ) : (
        <Show of={loaded}>{(node) => <NodeFacts node={node} />}</Show>
      )}
      {(node || isNumber) && <Events of={{ node: node?.name ?? name, workspace: node?.workspace ?? workspace.value }} />}
    </Page>
  );
}

function NodeFacts({ node }: { node: Node }) {
  const { usage, vcpu = 0, gpus = 0, memory_mib: memory = 0 } = node;
  const isDrained = node.state === "drained" || node.state === "draining";
  const reason = [isDrained && "It is drained, so no new run starts here", explainState(node)].filter(Boolean).join(": ");
  const ago = (seconds: number) => <Time at={Date.now() - seconds * 1000} />;
  return (
    <>
      {reason && (
        <Notice tone={NODE_TONES[node.state]}>
          <Sentence text={capitalize(reason)} />
        </Notice>
      )}
      <div class="columns">
        <Card title="Node">
          <Facts
            items={[
              ["Pool", <PoolLink key="pool" name={node.pool} workspace={node.workspace} />],
              ["Runs", node.runs.length ? <RunLinks names={node.runs} workspace={node.workspace} /> : "None"],
              ["Requested", ago(node.age_seconds)],
              ["Drain deadline", node.drain_deadline && <Time at={node.drain_deadline} />],
              ["Machine", node.machine],
              ["VM", node.vm],
              ["Price", node.hourly_price != null && `${hourly(node.hourly_price)} an hour`],
              ["Address", node.address],
              ["Domain", node.domain],
              ["Labels", Object.keys(node.labels ?? {}).length > 0 && <Tags tags={node.labels} />],
              ["Agent", node.version],
            ]}
          />
        </Card>
        <Card title="Load">
          <Facts
            items={[
              ["CPU reserved", <Part key="cpu" has={node.reserved_vcpu ?? 0} of={vcpu} unit="vCPU" />],
              ["Memory reserved", <Part key="memory" has={memory - node.free_memory_mib} of={memory} unit="MiB" />],
              ["GPUs reserved", gpus > 0 && <Part has={node.reserved_gpus ?? 0} of={gpus} unit="GPUs" />],
              ["Host CPU", usage && <Part has={usage.vcpu} of={usage.total_vcpu} unit="vCPU" />],
              ["Host memory", usage && <Part has={usage.memory_mib} of={usage.total_memory_mib} unit="MiB" />],
              ["GPUs", usage?.gpu_problem],
            ]}
          />
        </Card>
      </div>
      {gpus > 0 && <NodeGpus node={node} />}
    </>
  );
}
