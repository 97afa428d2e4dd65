// The spending limits of accounts and of the pools that rent VMs, and the form that changes those of a pool.
import {
  ActionButton,
  Card,
  type Column,
  Confirmation,
  command,
  Field,
  inWorkspace,
  keyInWorkspace,
  may,
  money,
  Notice,
  type Paged,
  route,
  type Schema,
  send,
  Table,
  useEdits,
  useGet,
  workspaceColumn,
} from "../../parts";
import { PoolLink } from "./shared";

type Account = Schema<"ProviderView">;
type Pool = Schema<"PoolView">;

const LABELS = {
  "tidegate.max_hourly_cost": "Dollars an hour",
  "tidegate.max_monthly_cost": "Dollars a month",
};

const formatSpending = (spent = 0, limit?: number | null) =>
  `${money(spent)}${limit == null ? ", no limit" : ` of ${money(limit)}`}`;

const spendingColumns = <Row,>(of: (row: Row) => Schema<"SpendingView"> | undefined): Column<Row>[] => [
  { title: "Per hour, now", minor: true, cell: (row) => formatSpending(of(row)?.hourly_cost, of(row)?.max_hourly_cost) },
  { title: "This month", kind: "text", cell: (row) => formatSpending(of(row)?.monthly_cost, of(row)?.max_monthly_cost) },
];

export function SpendingLimits({ pools }: { pools: Pool[] }) {
  const rented = pools.filter(({ rental }) => rental);
  const accounts =
    useGet<Paged<Account>>(may("reader", "") ? "/providers" : undefined, {}, { live: 5, every: 30 }).data?.items ?? [];
  if (rented.length === 0 && accounts.length === 0) return null;
  return (
    <Card title="Spending limits">
      {accounts
        .filter(({ lacks_limit }) => lacks_limit)
        .map(({ name }) => (
          <Notice key={name} tone="warn">
            The account {name} states no spending limit. In the server's configuration file, set <code>max_monthly_cost</code> to
            an amount, or to <code>"none"</code>.
          </Notice>
        ))}
      {accounts.length > 0 && (
        <Table
          label="Spending limits of accounts"
          rows={accounts}
          rowKey={({ name }) => name}
          columns={[
            { title: "Account", kind: "name", cell: ({ name }) => name },
            ...spendingColumns<Account>(({ spending }) => spending),
          ]}
        />
      )}
      {rented.length > 0 && (
        <Table
          label="Spending limits of pools"
          rows={rented}
          rowKey={keyInWorkspace}
          columns={[
            { title: "Pool", kind: "name", cell: (pool) => <PoolLink {...pool} /> },
            workspaceColumn(rented),
            ...spendingColumns<Pool>(({ rental }) => rental?.spending),
            rented.some((pool) => may("operator", pool.workspace)) && {
              title: "Actions",
              cell: (pool) => <SetSpendingLimits label="Edit" pool={pool} />,
            },
          ]}
        />
      )}
      <small>An account's limits bind all its pools and serverless runs, and are set in the server's configuration file.</small>
    </Card>
  );
}

export function SetSpendingLimits({ label, pool }: { label: string; pool: Pool }) {
  return (
    <ActionButton
      label={label}
      needs="operator"
      workspace={pool.workspace}
      dialog={(close) => <SpendingForm pool={pool} onClose={close} />}
    />
  );
}

const checkDollars = (text: string) => (/^(\d{1,9}(\.\d+)?)?$/.test(text) ? undefined : "Enter a number, such as 12.50");

function SpendingForm({ pool, onClose }: { pool: Pool; onClose: () => void }) {
  const spending = pool.rental?.spending;
  const before = {
    max_hourly_cost: String(spending?.max_hourly_cost ?? ""),
    max_monthly_cost: String(spending?.max_monthly_cost ?? ""),
  };
  const [form, bind] = useEdits(before);
  const keys = (Object.keys(before) as (keyof typeof before)[]).filter((key) => form[key] !== before[key]);
  const changes = keys.map((key) => `tidegate.${key}=${form[key] || "null"}`);
  const problems = [checkDollars(form.max_hourly_cost), checkDollars(form.max_monthly_cost)];
  const isValid = changes.length > 0 && !problems.some(Boolean);
  const options = [...changes.flatMap((change) => ["--set", change]), ...inWorkspace(pool.workspace)];
  const save = async () => {
    const { rental } = await send<Pool>("POST", route`/pools/${pool.name}/set`, { changes }, { workspace: pool.workspace });
    return [`The spending limits of ${pool.name} are saved`, ...(rental?.warnings ?? [])].join("\n");
  };
  const spent = spending?.monthly_cost ?? 0;
  return (
    <Confirmation
      title={`Spending limits of ${pool.name}`}
      label="Save"
      labels={LABELS}
      disabled={!isValid}
      commands={isValid ? [command("pool", "apply", "--name", pool.name, ...options)] : []}
      run={save}
      onClose={onClose}
    >
      <div class="fields">
        <Field
          label={LABELS["tidegate.max_hourly_cost"]}
          placeholder="No limit"
          problem={problems[0]}
          {...bind("max_hourly_cost")}
        />
        <Field
          label={LABELS["tidegate.max_monthly_cost"]}
          placeholder="No limit"
          problem={problems[1]}
          {...bind("max_monthly_cost")}
        />
      </div>
      <p class="muted">
        Above the hourly limit, no VM is added. At the monthly limit, runs save and wait until the month ends or you raise it.
      </p>
      {pool.name.startsWith("serverless-") && (
        <Notice tone="warn">
          Serverless runs may go on in other pools, so only the account's limits bind them. Once saved, this pool no longer
          follows the account's <code>serverless</code> settings.
        </Notice>
      )}
      {form.max_monthly_cost && spent >= Number(form.max_monthly_cost) && (
        <Notice tone="warn">The pool has spent {money(spent)} this month, so its runs will save and wait.</Notice>
      )}
    </Confirmation>
  );
}
