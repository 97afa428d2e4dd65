// The head of the cost page: what was spent and saved, and why money was spent without work.
import { Card, figure, link, money, type Schema, Stat, Table } from "../../parts";

type Cost = Schema<"CostView">;
type Cause = { key: keyof Cost; title: string; why: string; href?: string; isPart?: boolean };

export const SAVINGS = [
  ["spot_saving", "Saved on spot", "against dedicated VMs"],
  ["merge_saving", "Saved by merging", "by emptying VMs"],
] as const;

const CAUSES: Cause[] = [
  { key: "lost", title: "Lost", why: "work that an interruption has undone", href: "/interruptions" },
  { key: "boot", title: "Booting", why: "the time until VMs were ready" },
  { key: "idle", title: "Idle", why: "VMs, or parts of them, that had no run" },
  { key: "failed_boots", title: "Included above: failed boots", why: "VMs that never became ready", isPart: true },
  {
    key: "unstarted_gangs",
    title: "Included above: distributed runs that did not start",
    why: "VMs that were given back unused",
    isPart: true,
  },
];

const formatShare = (dollars: number, { total }: Cost) => `${Math.round((100 * dollars) / (total || 1))} %`;

export function Totals({ cost }: { cost: Cost }) {
  const { total, work, without_work = 0, vm_seconds } = cost;
  return (
    <div class="stats">
      <Stat label="Total" value={money(total)} note={`${figure(Math.ceil(vm_seconds / 36) / 100)} VM-hours`} />
      <Stat label="Running" value={money(work)} note={formatShare(work, cost)} />
      <Stat label="Without work" value={money(without_work)} note={formatShare(without_work, cost)} />
      {SAVINGS.map(([key, title, note]) => (
        <Stat key={key} label={title} value={money(cost[key] ?? 0)} note={note} />
      ))}
    </div>
  );
}

export function WithoutWork({ cost }: { cost: Cost }) {
  if (!cost.without_work) return null;
  const explain = ({ title, why, href }: Cause) => (
    <>
      {href ? <a href={link(href)}>{title}</a> : title} <span class="muted">({why})</span>
    </>
  );
  return (
    <Card title="Spent without work">
      <Table
        label="Spent without work"
        rows={CAUSES.filter(({ key, isPart }) => !isPart || cost[key])}
        rowKey={({ key }) => key}
        columns={[
          { title: "Cause", kind: "text", cell: explain },
          { title: "Of the total", kind: "number", minor: true, cell: ({ key }) => formatShare(cost[key] ?? 0, cost) },
          { title: "Cost", kind: "number", cell: ({ key }) => money(cost[key] ?? 0) },
        ]}
      />
    </Card>
  );
}
