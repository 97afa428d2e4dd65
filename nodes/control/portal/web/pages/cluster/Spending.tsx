// The spending limits of the pools that rent VMs, and the form that changes them.
import {
  ActionButton,
  Card,
  Confirmation,
  command,
  Field,
  inWorkspace,
  keyInWorkspace,
  may,
  money,
  Notice,
  route,
  type Schema,
  send,
  Table,
  useEdits,
  workspaceColumn,
} from "../../parts";
import { PoolLink } from "./shared";

type Pool = Schema<"PoolView">;

const LABELS = {
  "tidegate.max_hourly_cost": "Dollars an hour",
  "tidegate.max_monthly_cost": "Dollars a month",
};

const formatSpending = (spent = 0, limit?: number | null) =>
  `${money(spent)}${limit == null ? ", no limit" : ` of ${money(limit)}`}`;

export function SpendingLimits({ pools }: { pools: Pool[] }) {
  const rented = pools.filter(({ rental }) => rental);
  if (rented.length === 0) return null;
  return (
    <Card title="Spending limits">
      <Table
        label="Spending limits"
        rows={rented}
        rowKey={keyInWorkspace}
        columns={[
          { title: "Pool", kind: "name", cell: (pool) => <PoolLink {...pool} /> },
          workspaceColumn(rented),
          {
            title: "Per hour, now",
            minor: true,
            cell: ({ rental }) => formatSpending(rental?.spending.hourly_cost, rental?.spending.max_hourly_cost),
          },
          {
            title: "This month",
            kind: "text",
            cell: ({ rental }) => formatSpending(rental?.spending.monthly_cost, rental?.spending.max_monthly_cost),
          },
          rented.some((pool) => may("operator", pool.workspace)) && {
            title: "Actions",
            cell: (pool) => <SetSpendingLimits label="Edit" pool={pool} />,
          },
        ]}
      />
      <small>The limits of a whole provider are in the server's configuration file.</small>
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
      {form.max_monthly_cost && spent >= Number(form.max_monthly_cost) && (
        <Notice tone="warn">The pool has spent {money(spent)} this month, so its runs will save and wait.</Notice>
      )}
    </Confirmation>
  );
}
