// The pool pages, which explain why a pool does not grow or shrink.
import {
  Badge,
  bytes,
  Card,
  Chart,
  count,
  duration,
  Empty,
  Facts,
  hourly,
  link,
  Meter,
  money,
  Notice,
  Page,
  type Paged,
  plural,
  route,
  type Schema,
  Sentence,
  Show,
  Stat,
  Table,
  type Tone,
  useGet,
  workspace,
} from "../../parts";
import { WaitReason } from "../run/cells";
import { NodeList } from "./Nodes";
import { Partitions } from "./Partitions";
import { SetSpendingLimits } from "./Spending";
import { capitalize, Drain, Events, PoolLink, sum, tierName } from "./shared";

type Pool = Schema<"PoolView">;

const countNodes = (pool: Pool) => sum(Object.values(pool.nodes), (amount) => amount);
const hasMachines = (pool: Pool) => pool.provider === "static";
const offers = (pool: Pick<Pool, "vcpu" | "memory_mib" | "gpus">) =>
  [`${pool.vcpu} vCPU`, bytes(pool.memory_mib * 2 ** 20), pool.gpus > 0 && plural(pool.gpus, "GPU")].filter(Boolean).join(", ");

function describeSize(pool: Pool) {
  const sizes = pool.machine_sizes ?? [];
  if (sizes.length === 0) return `${pool.size || "Machines"}: ${offers(pool)} per node, ${tierName(pool.tier)}`;
  const total = (key: "vcpu" | "memory_mib" | "gpus") => sizes.reduce((all, size) => all + size.count * size[key], 0);
  return `Machines with ${offers({ vcpu: total("vcpu"), memory_mib: total("memory_mib"), gpus: total("gpus") })} in total`;
}

/** Only what the server says. Why a run waits is on the run's page. */
function condition(pool: Pool): [Tone, string] {
  if (pool.deleting) return ["idle", "Deleting"];
  if (pool.drained != null) return ["warn", "Drained"];
  if (pool.boot_failures > 0 || pool.rental?.image_failure) return ["bad", "Provisioning failed"];
  if (pool.nodes.unusable > 0) return ["warn", `${count(pool.nodes.unusable)} unusable`];
  if (pool.nodes.coming > 0) return ["busy", "Scaling up"];
  if (pool.queued_elements > 0) return ["wait", "Runs queued"];
  return pool.nodes.running > 0 ? ["busy", "Running"] : ["idle", "Idle"];
}

function Condition({ pool }: { pool: Pool }) {
  const [tone, text] = condition(pool);
  return <Badge tone={tone}>{text}</Badge>;
}

function Size({ pool }: { pool: Pool }) {
  const { running, idle, coming, unusable, leaving, drained = 0 } = pool.nodes;
  const text = hasMachines(pool) ? count(countNodes(pool)) : `${count(countNodes(pool))} of ${count(pool.max_instances)}`;
  const paints: Tone[] = ["busy", "good", "wait", "bad", "idle"];
  return (
    <span class="amount">
      <span>
        {text} {pool.min_instances > 0 && <span class="muted">(at least {count(pool.min_instances)})</span>}
      </span>
      <Meter
        label={`${running} running, ${idle} idle, ${coming} booting, ${unusable} unusable, ${leaving + drained} draining`}
        parts={[running, idle, coming, unusable, leaving + drained].map((value, at) => ({ value, paint: paints[at] ?? "idle" }))}
        max={hasMachines(pool) ? undefined : pool.max_instances}
      />
    </span>
  );
}

export function Pools() {
  const pools = useGet<Paged<Pool>>("/pools", { workspace: workspace.value });
  const queue = (pool: Pool) => link("/runs", { state: "Queued", pool: pool.name, workspace: pool.workspace });
  return (
    <Page title="Pools" about="Groups of identical nodes that scale with demand.">
      <Show of={pools}>
        {({ items }) => (
          <Card>
            {items.length === 0 ? (
              <Empty title="No pool yet" commands={["tidegate pool apply pool.yml"]} />
            ) : (
              <Table
                label="Pools"
                rows={items}
                rowKey={(pool) => `${pool.workspace}/${pool.name}`}
                columns={[
                  { title: "Pool", kind: "name", cell: (pool) => <PoolLink {...pool} /> },
                  items.some((pool) => pool.workspace !== items[0]?.workspace) && {
                    title: "Workspace",
                    cell: (pool) => pool.workspace,
                  },
                  { title: "State", cell: (pool) => <Condition pool={pool} /> },
                  { title: "Nodes", cell: (pool) => <Size pool={pool} /> },
                  {
                    title: "Queued",
                    kind: "number",
                    cell: (pool) => (pool.queued_elements ? <a href={queue(pool)}>{count(pool.queued_elements)}</a> : "0"),
                  },
                  { title: "Node size", kind: "text", minor: true, cell: (pool) => (pool.vcpu ? offers(pool) : "") },
                  { title: "Tier", minor: true, cell: (pool) => capitalize(tierName(pool.tier)) },
                  {
                    title: "Boot time",
                    kind: "number",
                    minor: true,
                    cell: (pool) => (pool.boot_seconds ? duration(pool.boot_seconds) : ""),
                  },
                  { title: "Evictions", kind: "number", minor: true, cell: (pool) => count(pool.evictions ?? 0) },
                ]}
              />
            )}
          </Card>
        )}
      </Show>
    </Page>
  );
}

export function PoolPage({ name }: { name: string }) {
  const of = { pool: name, workspace: workspace.value ?? "default" };
  const loaded = useGet<Pool>(route`/pools/${name}`, { workspace: of.workspace });
  const pool = loaded.data;
  return (
    <Page
      title={name}
      above={[["Pools", "/pools"]]}
      badge={pool && <Condition pool={pool} />}
      about={pool && pool.vcpu > 0 && describeSize(pool)}
      actions={pool && <Drain kind="pool" name={name} workspace={pool.workspace} isDrained={pool.drained != null} />}
    >
      <Show of={loaded}>
        {(pool) => (
          <>
            <Blockers pool={pool} />
            <Figures pool={pool} />
            <div class="columns">
              <History of={of} />
              <Settings pool={pool} />
            </div>
            <Partitions pool={pool} />
            <NodeList of={of} boot={pool.boot_seconds} />
            <Events of={of} />
          </>
        )}
      </Show>
    </Page>
  );
}

function Blockers({ pool }: { pool: Pool }) {
  const query = { workspace: pool.workspace, pool: pool.name, state: "Queued", details: true, limit: 1 };
  const [waiting] =
    useGet<Paged<Schema<"RunSummary">>>(pool.queued_elements ? "/runs" : undefined, query, { live: 10 }).data?.items ?? [];
  const failure = pool.rental?.image_failure ?? (pool.boot_failures > 0 ? pool.last_failure : undefined);
  return (
    <>
      {pool.drained != null && (
        <Notice tone="warn">
          <Sentence text={`It is drained${pool.drained && `: ${pool.drained}`}. No run starts here until it is resumed.`} />
        </Notice>
      )}
      {failure && (
        <Notice tone="bad">
          <Sentence
            text={`Provisioning failed${pool.boot_failures > 1 ? `, ${pool.boot_failures} times in a row` : ""}: ${failure}`}
          />
        </Notice>
      )}
      {waiting?.wait_reason && (
        <Notice tone="wait">
          The newest run in its queue,{" "}
          <a href={link(route`/runs/${waiting.name}`, { workspace: pool.workspace })}>{waiting.name}</a>, waits:{" "}
          <WaitReason run={waiting} />
        </Notice>
      )}
    </>
  );
}

function Figures({ pool }: { pool: Pool }) {
  const of = { pool: pool.name, workspace: pool.workspace };
  const spending = pool.rental?.spending;
  const bounds = hasMachines(pool) ? "machines that joined" : `${count(pool.min_instances)} to ${count(pool.max_instances)}`;
  return (
    <div class="stats">
      <Stat label="Nodes" value={count(countNodes(pool))} note={bounds} />
      <Stat
        label="Queued"
        value={count(pool.queued_elements)}
        note={`of ${plural(pool.open_runs, "open run")}`}
        href={link("/runs", { ...of, state: "Queued" })}
      />
      <Stat label="Boot time" value={pool.boot_seconds == null ? "–" : duration(pool.boot_seconds)} note="recent average" />
      <Stat label="Evictions" value={count(pool.evictions ?? 0)} note="since its creation" href={link("/interruptions", of)} />
      {spending && (
        <Stat
          label="This month"
          value={money(spending.monthly_cost)}
          note={`${money(spending.hourly_cost)} an hour now`}
          href={link("/cost")}
        />
      )}
    </div>
  );
}

function History({ of }: { of: { pool: string; workspace: string } }) {
  const series = useGet<Schema<"SeriesView">>("/series", of, { live: false, every: 10 });
  return (
    <Card title="Last 24 hours">
      <Show of={series}>
        {({ times, values }) => {
          const line = (key: string, paint: Tone) => ({
            name: capitalize(key),
            paint,
            points: times.map((time, at): [number, number] => [time * 1000, values[key]?.[at] ?? Number.NaN]),
          });
          return times.length === 0 ? (
            <Empty title="No samples yet" />
          ) : (
            <Chart label="Elements and nodes" series={[line("queued", "wait"), line("running", "busy"), line("nodes", "good")]} />
          );
        }}
      </Show>
    </Card>
  );
}

/** The keys of a pool's `tidegate` map that the page shows. The API leaves the map untyped. */
type PoolKeys = { yield_after?: number; defragment?: true; isolate_gpus?: true; gpu_variable?: string };

function Settings({ pool }: { pool: Pool }) {
  const { rental } = pool;
  const keys = (pool.tidegate ?? {}) as PoolKeys;
  const limit = (dollars: number | null | undefined, per: string) => dollars != null && `${money(dollars)} ${per}`;
  return (
    <Card title="Autoscaling" actions={rental && <SetSpendingLimits label="Set spending limits" pool={pool} />}>
      <Facts
        items={[
          ["Provider", `${pool.provider}${pool.location === pool.provider ? "" : `, in ${pool.location}`}`],
          ["Quota", pool.family && <a href={link("/quota")}>{pool.team ? `${pool.family}, team ${pool.team}` : pool.family}</a>],
          ["Scale down", hasMachines(pool) ? "never" : `after ${duration(pool.idle_time_before_scale_down)}`],
          ["Spare nodes", pool.headroom || undefined],
          ["Falls back to", pool.fallbacks?.join(", ")],
          ["Order", `${pool.order}, backfill ${pool.backfill}`],
          [
            "Preemption",
            pool.preemption === "none" ? "not by priority; guarantees and bookings can still stop runs" : pool.preemption,
          ],
          ["Runs yield", keys.yield_after != null && `after ${duration(keys.yield_after)}, at a checkpoint`],
          ["Defragments", keys.defragment && "by moving runs that have a checkpoint"],
          ["GPU isolation", keys.isolate_gpus && "a run can open only its own"],
          ["GPU variable", keys.gpu_variable],
          ["Price of a node", rental?.hourly_price != null && `${hourly(rental.hourly_price)} an hour`],
          ["Hourly limit", limit(rental?.spending.max_hourly_cost, "an hour")],
          ["Monthly limit", limit(rental?.spending.max_monthly_cost, "a month")],
        ]}
      />
    </Card>
  );
}
