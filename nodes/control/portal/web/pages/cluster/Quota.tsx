// The quota page, which shows each team's quota, who is using it and who is waiting for it.
import {
  Card,
  count,
  duration,
  Empty,
  escapeInvisible,
  link,
  linkWithParams,
  Meter,
  may,
  Notice,
  Page,
  type Paged,
  param,
  plural,
  type Schema,
  Show,
  Switch,
  Table,
  useGet,
  workspace,
} from "../../parts";
import { Limits, SetQuota } from "../lab/Limits";
import { PoolLink, RunLinks, sum } from "./shared";
import { formatAccount, formatLedger, SetVmQuota } from "./VmQuota";

type Account = Schema<"QuotaView">;
type Pool = Schema<"PoolHolders">;

const accountKey = (account: Account) => [account.workspace, account.team].filter(Boolean).join("/");
const isBelow = (account: Account, above: Account) =>
  !accountKey(above) || accountKey(account).startsWith(`${accountKey(above)}/`);

const isChargedFor = (account: Account, pool: Pool) =>
  account.region === pool.region &&
  account.tier === pool.tier &&
  (["family", "workspace", "team"] as const).every((key) => account[key] == null || account[key] === pool[key]);

export function Quota() {
  const quotas = useGet<Paged<Account>>("/quotas", { workspace: workspace.value });
  const holders = useGet<Paged<Pool>>("/quotas:holders", { workspace: workspace.value }, { live: 2 });
  const limits = useGet<Paged<Schema<"RunQuotaView">>>("/run-quotas", { workspace: workspace.value });
  return (
    <Page
      title="Quota"
      about="The GPUs, runs and VMs that teams and users may have, and who has them now."
      actions={
        <>
          <Switch name="unused" label="Show unused" />
          <SetQuota />
          <SetVmQuota />
        </>
      }
    >
      <Show of={limits}>{({ items }) => items.length > 0 && <Limits quotas={items} />}</Show>
      <Show of={quotas}>
        {({ items }) => (
          <Show of={holders}>
            {({ items: pools }) => {
              const matters = (account: Account) => param("unused") || account.used > 0 || account.allowance;
              // Hide the all-families account unless it has its own limit, since it would only repeat the per-family
              // accounts.
              const isShown = (account: Account) => matters(account) && (account.family || account.allowance || param("unused"));
              const ledgers = [...new Set(items.filter(isShown).map(formatLedger))];
              return (
                <>
                  {limits.data?.items.length === 0 && !items.some((account) => account.allowance) && (
                    <Card>
                      <Empty title="No limits" commands={["tidegate quota set all 64"]}>
                        Each pool grows to its <code>max_instances</code>.
                      </Empty>
                    </Card>
                  )}
                  {ledgers.map((title) => (
                    <Ledger
                      key={title}
                      title={title}
                      accounts={items.filter((account) => formatLedger(account) === title)}
                      pools={pools}
                    />
                  ))}
                </>
              );
            }}
          </Show>
        )}
      </Show>
    </Page>
  );
}

function Ledger({ title, accounts, pools }: { title: string; accounts: Account[]; pools: Pool[] }) {
  const rows = [...accounts].sort((a, b) => (`${accountKey(a)}/` < `${accountKey(b)}/` || !accountKey(a) ? -1 : 1));
  const chosen = rows.find((account) => param("of") === accountKey(account));
  const counted = pools.filter((pool) => (chosen ? [chosen] : rows).some((account) => isChargedFor(account, pool)));
  const queued = (account: Account) =>
    sum(
      pools.filter((pool) => isChargedFor(account, pool)),
      (pool) => pool.queued_elements,
    );
  const amounts = rows.flatMap(({ used, limit, allowance }) => [used, limit ?? 0, allowance?.nominal ?? 0]);
  const scale = rows.some((account) => account.allowance) ? Math.max(1, ...amounts) : 0;
  const level = (account: Account) => rows.filter((above) => above !== account && isBelow(account, above)).length;
  const shares = rows.some(({ workspace, allowance }) => workspace && allowance?.nominal);
  const lends = ({ allowance, workspace, used }: Account) =>
    allowance && workspace
      ? count(Math.min(Math.max((allowance.nominal ?? 0) - used, 0), allowance.lending_limit ?? Infinity))
      : "";
  return (
    <Card title={title}>
      {rows.map((account) => (
        <Overdrawn key={accountKey(account)} account={account} />
      ))}
      <Table
        label={`Quota of ${title}`}
        rows={rows}
        rowKey={accountKey}
        columns={[
          {
            title: "Account",
            kind: "name",
            cell: (account) => (
              <a class={`level-${level(account)}`} href={linkWithParams({ of: accountKey(account) })}>
                {escapeInvisible(formatAccount(account))}
                {account.team && account.workspace !== (workspace.value ?? "default") && ` of ${account.workspace}`}
              </a>
            ),
          },
          { title: "Used", kind: "text", cell: (account) => <Use account={account} scale={scale} /> },
          shares && {
            title: "Guaranteed",
            kind: "number",
            minor: true,
            cell: ({ allowance }) => (allowance ? count(allowance.nominal ?? 0) : ""),
          },
          shares && { title: "Borrowed", kind: "number", minor: true, cell: ({ borrowed }) => (borrowed ? count(borrowed) : "") },
          shares && { title: "Lendable", kind: "number", minor: true, cell: lends },
          rows.some((account) => account.allowance?.budget) && { title: "Budget", minor: true, cell: budget },
          { title: "Queued", kind: "number", cell: (account) => count(queued(account)) },
          may("operator", "") && { title: "Actions", cell: (account) => <SetVmQuota account={account} /> },
        ]}
      />
      {rows.some((account) => account.team) && (
        <small>A team's quota of VMs counts the pools of that team. Its members' runs in other pools are not counted.</small>
      )}
      {counted.length > 0 && (
        <Holders of={title} account={chosen?.workspace ? formatAccount(chosen) : undefined} pools={counted} />
      )}
    </Card>
  );
}

function budget({ allowance, spent_vcpu_hours: spent, budget_resets_in: reset }: Account) {
  const hours = allowance?.budget?.vcpu_hours;
  return hours == null ? "" : `${count(spent ?? 0)} of ${count(hours)} vCPU-hours, resets in ${duration(reset ?? 0)}`;
}

function Overdrawn({ account }: { account: Account }) {
  const { used, limit, allowance, spent_vcpu_hours: spent, budget_resets_in: reset } = account;
  const isSpent = allowance?.budget && (spent ?? 0) >= allowance.budget.vcpu_hours;
  const until = isSpent
    ? `has spent its budget. It gets no new node for ${duration(reset ?? 0)}.`
    : limit != null && used > limit && `is above its limit. It gets nothing new until its use falls below ${count(limit)} vCPU.`;
  return until ? <Notice tone="warn">{escapeInvisible(`${formatAccount(account)} ${until}`)}</Notice> : null;
}

/** The bars of a table have one `scale`, which is 0 where nothing is limited. */
function Use({ account: { used, borrowed, limit, allowance }, scale }: { account: Account; scale: number }) {
  const text = limit == null ? `${count(used)} vCPU` : `${count(used)} of ${count(limit)} vCPU`;
  const own = allowance?.nominal ?? 0;
  if (!scale || (limit == null && !allowance))
    return (
      <>
        {text}, no limit{scale > 0 && " of its own"}
      </>
    );
  return (
    <span class="amount">
      <span aria-hidden="true">{text}</span>
      <Meter
        label={own && borrowed ? `${text}, ${count(borrowed)} of them borrowed` : text}
        parts={[
          { value: own ? used - borrowed : used, paint: "busy" },
          { value: own ? borrowed : 0, paint: "warn" },
        ]}
        max={scale}
        markers={[...new Set([own, limit ?? 0])].filter((marker) => marker > 0 && marker < scale)}
      />
    </span>
  );
}

function Holders({ of, account, pools }: { of: string; account?: string; pools: Pool[] }) {
  const rows = pools.flatMap((pool) => {
    const free = pool.vcpu - sum(pool.holders, (holder) => holder.vcpu);
    const freeGpus = Math.max((pool.gpus ?? 0) - sum(pool.holders, (holder) => holder.gpus), 0);
    const nobody: Schema<"QuotaHolder"> = { user: "", vcpu: free, gpus: freeGpus, run_count: 0, runs: [] };
    return [...pool.holders, ...(free > 0 || freeGpus > 0.001 ? [nobody] : [])].map((holder) => ({ ...holder, pool }));
  });
  const runs = (pool: Pool, more: object) => link("/runs", { pool: pool.pool, workspace: pool.workspace, ...more });
  return (
    <>
      {rows.length > 0 && (
        <Table
          label={`Who uses ${of}`}
          rows={rows.sort((a, b) => b.vcpu - a.vcpu).slice(0, 100)}
          rowKey={({ pool, user, team }) => [pool.workspace, pool.pool, user, team].join("/")}
          columns={[
            {
              title: account ? `${account}: used by` : "Used by",
              kind: "name",
              cell: ({ user, pool }) =>
                user ? (
                  <a href={runs(pool, { owner: user, state: "Running" })}>{escapeInvisible(user)}</a>
                ) : (
                  <span class="muted">Idle or booting</span>
                ),
            },
            { title: "vCPU", kind: "number", cell: (row) => count(row.vcpu) },
            rows.some((row) => row.gpus) && { title: "GPUs", kind: "number", cell: (row) => count(row.gpus) },
            rows.some((row) => row.team ?? row.pool.team) && { title: "Team", cell: (row) => row.team ?? row.pool.team },
            { title: "Pool", minor: true, cell: ({ pool }) => <PoolLink name={pool.pool} workspace={pool.workspace} /> },
            {
              title: "Runs",
              kind: "text",
              cell: (row) => <RunLinks names={row.runs} total={row.run_count} workspace={row.pool.workspace} />,
            },
          ]}
        />
      )}
      {rows.length > 100 && <p class="muted">And {plural(rows.length - 100, "smaller part")}.</p>}
      {pools
        .filter((pool) => pool.queued_elements > 0)
        .slice(0, 5)
        .map((pool) => (
          <Waiting key={`${pool.workspace}/${pool.pool}`} pool={pool} all={runs(pool, { state: "Queued" })} />
        ))}
    </>
  );
}

function Waiting({ pool, all }: { pool: Pool; all: string }) {
  const query = { workspace: pool.workspace, pool: pool.pool, state: "Queued,Running", details: true, limit: 20 };
  const runs = useGet<Paged<Schema<"RunSummary">>>("/runs", query, { live: 10 }).data?.items ?? [];
  const names = runs.filter((run) => run.waits_for?.some((kind) => /quota|budget/.test(kind))).map((run) => run.name);
  return names.length === 0 ? null : (
    <p class="row">
      <span class="muted">Queued for quota in {escapeInvisible(pool.pool)}:</span>
      <RunLinks names={names} total={0} workspace={pool.workspace} />
      <a href={all}>See the queue</a>
    </p>
  );
}
