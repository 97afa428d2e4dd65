// The cost page, which shows the total spend, how much of it was wasted, and what was saved.
import {
  Card,
  Chart,
  Chips,
  count,
  Empty,
  escapeInvisible,
  figure,
  get,
  Icon,
  link,
  Meter,
  money,
  Notice,
  Page,
  type Paged,
  param,
  plural,
  RunLink,
  reportFailure,
  type Schema,
  Show,
  save,
  Table,
  type Tone,
  useGet,
  workspace,
} from "../../parts";
import { SAVINGS, Totals, WithoutWork } from "./CostSummary";
import { SpendingLimits } from "./Spending";
import { capitalize, PoolLink } from "./shared";

type Report = Schema<"CostReport">;

const DAY = 86400_000;
const PARTS: ["work" | "lost" | "boot" | "idle", string, Tone][] = [
  ["work", "Running", "busy"],
  ["lost", "Lost", "bad"],
  ["boot", "Booting", "wait"],
  ["idle", "Idle", "idle"],
];
const PERIODS = { "": "This month", "last-month": "Last month", week: "This week", "last-week": "Last week", "30d": "30 days" };
// A VM costs money while nothing changes in the cluster.
const FRESH = { live: 5, every: 30 };
const MORE_CSV_KEYS = ["without_work", "failed_boots", "unstarted_gangs", "spot_saving", "merge_saving"] as const;
const GROUPS = ["team", "user", "provider", "experiment", "run"];

const formatDay = (time: number) => new Date(time).toISOString().slice(0, 10);

/** The first and the last day. The ledger's days are in UTC, and its weeks begin on Monday. */
function days(period = ""): [number, number] {
  const now = new Date();
  const today = Math.floor(now.getTime() / DAY) * DAY;
  const monday = today - ((now.getUTCDay() + 6) % 7) * DAY;
  const month = (shift: number) => Date.UTC(now.getUTCFullYear(), now.getUTCMonth() + shift);
  const known: Record<string, [number, number]> = {
    "last-month": [month(-1), month(0) - DAY],
    week: [monday, today],
    "last-week": [monday - 7 * DAY, monday - DAY],
    "30d": [today - 29 * DAY, today],
  };
  return Object.hasOwn(known, period) ? (known[period] ?? [today, today]) : [month(0), today];
}

export function Cost() {
  const [first, last] = days(param("period"));
  const query = { workspace: workspace.value, period: `${formatDay(first)}..${formatDay(last)}` };
  const daily = useGet<Report>("/costs", { ...query, by: "day" }, FRESH);
  const pools = useGet<Paged<Schema<"PoolView">>>("/pools", { workspace: workspace.value }, FRESH);
  return (
    <Page
      title="Cost"
      about={`Rented VMs from ${formatDay(first)} to ${formatDay(last)} (UTC), without traffic and tax.`}
      actions={<Chips name="period" label="Period" options={Object.entries(PERIODS)} />}
    >
      <Show of={daily}>
        {({ items, total }) =>
          items.length === 0 ? (
            <Card>
              <Empty title="Nothing was spent in this time">
                {pools.data?.items.every((pool) => !pool.rental) &&
                  "No pool rents VMs, and local nodes and your own machines have no price."}
              </Empty>
            </Card>
          ) : (
            <>
              {pools.data?.items.some(({ rental }) => rental && rental.hourly_price == null) && (
                <Notice tone="warn">
                  Some VMs have no known price, and count as free. Set <code>price</code> for their size in the provider's
                  configuration.
                </Notice>
              )}
              <Totals cost={total} />
              <WithoutWork cost={total} />
              <Card title="By day">
                <Daily rows={items} first={first} last={last} />
              </Card>
              <Breakdown {...query} pools={pools.data?.items ?? []} />
            </>
          )
        }
      </Show>
      <SpendingLimits pools={pools.data?.items ?? []} />
      <Usage months={[...new Set([first, last].map((day) => formatDay(day).slice(0, 7)))]} />
    </Page>
  );
}

function Daily({ rows, first, last }: { rows: Report["items"]; first: number; last: number }) {
  const all = Array.from({ length: (last - first) / DAY + 1 }, (_, at) => first + at * DAY);
  const series = PARTS.map(([key, name, paint]) => ({
    name,
    paint,
    points: all.map((day): [number, number] => [day, rows.find((row) => row.name === formatDay(day))?.cost[key] ?? 0]),
  }));
  return <Chart label="Cost by day" kind="bars" x="day" series={series} format={money} />;
}

function saveCsv(by: string, { items, period }: Report) {
  // Escape names that start like a formula, which a spreadsheet would execute.
  const text = (name: string) => `"${name.replace(/^[=+\-@\t\r]/, "'$&").replaceAll('"', '""')}"`;
  const keys = ["total", ...PARTS.map(([key]) => key), "vm_seconds", ...MORE_CSV_KEYS] as const;
  const rows = items.map((row) => [text(row.workspace ?? ""), text(row.name), ...keys.map((key) => row.cost[key])]);
  const lines = [["workspace", by, ...keys], ...rows].map((row) => `${row.join(",")}\r\n`);
  const url = URL.createObjectURL(new Blob(lines, { type: "text/csv" }));
  save(url, `cost-by-${by}-${period}.csv`);
  setTimeout(() => URL.revokeObjectURL(url), 10_000);
}

function Breakdown({ workspace, period, pools }: { workspace?: string; period: string; pools: Schema<"PoolView">[] }) {
  const by = param("by") ?? "pool";
  const ignoresPeriod = by === "run" || by === "experiment";
  const query = { workspace, by, period: !ignoresPeriod && period };
  const report = useGet<Report>("/costs", query, FRESH);
  const name = ({ name, workspace }: Report["items"][number]) => {
    if (!name) return <span class="muted">{by === "user" ? "Nobody: boots and idle time" : `No ${by}`}</span>;
    if (by === "run") return <RunLink name={name} workspace={workspace} />;
    if (by === "pool") {
      const exists = pools.some((pool) => pool.name === name && pool.workspace === workspace);
      return exists ? <PoolLink name={name} workspace={workspace} /> : name;
    }
    return by === "provider" ? (
      name
    ) : (
      <a href={link("/runs", { [by === "user" ? "owner" : by]: name, workspace })}>{escapeInvisible(name)}</a>
    );
  };
  const download = () => get<Report>("/costs", { ...query, limit: 10_000 }).then((all) => saveCsv(by, all), reportFailure);
  return (
    <Card
      title={`By ${by}`}
      actions={
        <>
          <Chips
            name="by"
            label="Rows"
            options={[["", "Pool"], ...GROUPS.map((group): [string, string] => [group, capitalize(group)])]}
          />
          <button type="button" onClick={download}>
            <Icon name="download" /> CSV
          </button>
        </>
      }
    >
      {ignoresPeriod && <p class="muted">The whole cost of all runs that are still kept, whatever the period.</p>}
      <Show of={report}>
        {({ items, omitted }) => (
          <>
            <Table
              label={`Cost by ${by}`}
              rows={items}
              rowKey={(row) => `${row.workspace}/${row.name}`}
              columns={[
                { title: capitalize(by), kind: "name", cell: name },
                items.some((row) => row.workspace !== items[0]?.workspace) && {
                  title: "Workspace",
                  cell: (row) => row.workspace,
                },
                {
                  title: "Share",
                  kind: "text",
                  minor: true,
                  cell: ({ cost }) => (
                    <Meter
                      label={PARTS.map(([key, title]) => `${title} ${money(cost[key])}`).join(", ")}
                      parts={PARTS.map(([key, , paint]) => ({ value: cost[key], paint }))}
                      max={items[0]?.cost.total}
                    />
                  ),
                },
                ...PARTS.map(([key, title]) => ({
                  title,
                  kind: "number" as const,
                  minor: true,
                  cell: (row: Report["items"][number]) => money(row.cost[key]),
                })),
                { title: "Total", kind: "number", cell: (row) => <b>{money(row.cost.total)}</b> },
                ...SAVINGS.filter(([key]) => items.some(({ cost }) => cost[key])).map(([key, title]) => ({
                  title,
                  kind: "number" as const,
                  minor: true,
                  cell: (row: Report["items"][number]) => money(row.cost[key] ?? 0),
                })),
              ]}
            />
            {omitted > 0 && <p class="muted">The CSV file also has {plural(Math.min(omitted, 9900), "cheaper row")}.</p>}
          </>
        )}
      </Show>
    </Card>
  );
}

/** Nodes without a price are used too. The server counts this by month. */
function Usage({ months }: { months: string[] }) {
  const usage = useGet<Paged<Schema<"UsageView">>>("/usage", { workspace: workspace.value }, FRESH);
  const rows = usage.data?.items.filter((row) => months.includes(row.month)).sort((a, b) => b.vcpu_hours - a.vcpu_hours);
  if (rows?.length === 0) return null;
  return (
    <Card title={`Usage of all nodes in ${months.join(" and ")}`} actions={<small>vCPU-hours count whole reserved cores.</small>}>
      <Show of={usage}>
        {() => (
          <Table
            label="Usage of all nodes"
            rows={rows ?? []}
            rowKey={(row) => [row.month, row.workspace, row.team, row.user].join("/")}
            columns={[
              { title: "User", kind: "name", cell: (row) => row.user },
              { title: "Workspace and team", kind: "text", cell: (row) => [row.workspace, row.team].filter(Boolean).join(" / ") },
              months.length > 1 && { title: "Month", cell: (row) => row.month },
              { title: "Attempts", kind: "number", minor: true, cell: (row) => count(row.attempts) },
              { title: "Hours on nodes", kind: "number", minor: true, cell: (row) => figure(row.seconds / 3600) },
              { title: "vCPU-hours", kind: "number", cell: (row) => figure(row.vcpu_hours) },
              { title: "GPU-hours", kind: "number", minor: true, cell: (row) => figure(row.gpu_hours) },
            ]}
          />
        )}
      </Show>
    </Card>
  );
}
