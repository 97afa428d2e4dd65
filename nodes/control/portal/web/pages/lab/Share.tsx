// The share page, which shows how many GPUs each holder has, their entitlement, and the free capacity.
import {
  Card,
  count,
  Empty,
  escapeInvisible,
  hasOtherWorkspaces,
  link,
  Meter,
  Page,
  type Schema,
  Show,
  Table,
  useWorkspaceList,
} from "../../parts";

type Pool = Schema<"PoolShareView">;
type Quota = Schema<"RunQuotaView">;
type Row = { team?: string | null; user?: string; share: Schema<"ShareView"> };

const percent = (fraction?: number) => (fraction == null ? "" : `${Math.round(100 * fraction)}%`);
const isOfGpus = (quota: Quota) => quota.unit === "gpus" && !quota.class && !quota.partition;

export function Share() {
  const pools = useWorkspaceList<Pool>("/shares", {}, { live: 2 });
  return (
    <Page title="Share" about="Who holds how many GPUs, each person's share and limits, and what is free.">
      <Show of={pools}>
        {({ items }) => {
          const shown = items.filter((pool) => pool.gpu_models.length + pool.teams.length > 0);
          return shown.length > 0 ? (
            shown.map((pool) => <PoolCard key={`${pool.workspace}/${pool.pool}`} pool={pool} />)
          ) : (
            <Card>
              <Empty title="No pool has GPUs or runs" commands={["tidegate token create --for worker --pool lab"]}>
                Let your servers join a pool.
              </Empty>
            </Card>
          );
        }}
      </Show>
    </Page>
  );
}

function PoolCard({ pool }: { pool: Pool }) {
  return (
    <Card title={`Pool ${pool.pool}${hasOtherWorkspaces([pool]) ? ` of ${pool.workspace}` : ""}`}>
      {pool.gpu_models.length > 0 && (
        <Table
          label={`GPUs of ${pool.pool}`}
          rows={pool.gpu_models}
          rowKey={(gpus) => gpus.model}
          columns={[
            { title: "Model", kind: "name", cell: (gpus) => escapeInvisible(gpus.model) },
            { title: "Used", kind: "text", cell: (gpus) => <Amount used={gpus.used} of={gpus.total} /> },
            { title: "Free", kind: "number", cell: (gpus) => count(gpus.free) },
          ]}
        />
      )}
      {pool.teams.length > 0 && <People pool={pool} />}
    </Card>
  );
}

function Amount({ used, of }: { used: number; of: number }) {
  const text = `${count(used)} of ${count(of)}`;
  return (
    <span class="amount">
      <span aria-hidden="true">{text}</span>
      <Meter label={text} parts={[{ value: used, paint: "busy" }]} max={of} />
    </span>
  );
}

function People({ pool }: { pool: Pool }) {
  const hasTeams = pool.teams.some(({ team }) => team);
  const rows = pool.teams.flatMap(({ team, share, people }): Row[] => [
    ...(hasTeams ? [{ team, share }] : []),
    ...people.map((person) => ({ team, ...person })),
  ]);
  const optional = (title: string, cell: (row: Row) => string, kind: "number" | "text" = "number") =>
    rows.some(cell) && { title, kind, cell, minor: !["Limit", "Fair share"].includes(title) };
  const formatName = ({ team, user }: Row) =>
    user ? (
      <a class={`level-${+hasTeams}`} href={link("/runs", { pool: pool.pool, owner: user, workspace: pool.workspace })}>
        {escapeInvisible(user)}
      </a>
    ) : (
      escapeInvisible(team ? `Team ${team}` : "No team")
    );
  return (
    <Table
      label={`Who uses ${pool.pool}`}
      rows={rows}
      rowKey={({ team, user }) => [team, user].join("/")}
      columns={[
        { title: "Who", kind: "name", cell: formatName },
        pool.gpu_models.length > 0 && { title: "GPUs", kind: "number", cell: ({ share }) => count(share.gpus) },
        optional("Guaranteed", formatGuarantees),
        optional("Limit", formatLimit),
        { title: "Running", kind: "number", minor: pool.gpu_models.length > 0, cell: ({ share }) => count(share.running) },
        { title: "Queued", kind: "number", cell: ({ share }) => count(share.queued) },
        optional("Fair share", ({ share }) => (share.running + share.queued > 0 ? percent(share.fair_share?.entitled) : "")),
        optional("Use now", ({ share }) => percent(share.fair_share?.present)),
        optional("Recent use", ({ share }) => percent(share.fair_share?.recent)),
        optional("Other limits", formatOtherLimits, "text"),
      ]}
    />
  );
}

function formatGuarantees({ share }: Row) {
  const owned = share.quotas.filter((quota) => quota.allowance?.nominal);
  return owned.map((quota) => `${quota.allowance?.nominal}${isOfGpus(quota) ? "" : ` ${quota.unit}`}`).join(", ");
}

function formatLimit({ share }: Row) {
  const limits = share.quotas.filter(isOfGpus).flatMap((quota) => quota.limit ?? []);
  return limits.length > 0 ? count(Math.min(...limits)) : "";
}

function formatOtherLimits({ share }: Row) {
  const parts = share.quotas.flatMap((quota) => {
    const { unit, used, limit, budget, spent_hours: spent } = quota;
    const name = [unit, quota.partition, quota.class].filter(Boolean).join(" in ");
    return [
      limit != null && !isOfGpus(quota) && `${name}: ${count(used)} of ${count(limit)}`,
      budget && `${name}: ${count(spent ?? 0)} of ${count(budget.hours)} hours per ${budget.period}`,
    ];
  });
  return escapeInvisible(parts.filter(Boolean).join(", "));
}
