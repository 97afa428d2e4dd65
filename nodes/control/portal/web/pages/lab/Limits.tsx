// The quotas on what runs hold, and the form that sets one.
import {
  ActionButton,
  Card,
  Confirmation,
  checkWholeNumber,
  command,
  count,
  escapeInvisible,
  Facts,
  Failure,
  Field,
  inWorkspace,
  may,
  Notice,
  type Paged,
  type Schema,
  Sentence,
  send,
  Table,
  useEdits,
  useFields,
  useGet,
  workspace,
  workspaceColumn,
} from "../../parts";
import { WorkspaceField } from "../cluster/shared";
import { shortenModel } from "./machines";

type Quota = Schema<"RunQuotaView">;

const UNITS: Record<string, string> = {
  gpus: "GPUs",
  vcpus: "vCPUs",
  memory: "GiB of memory",
  runs: "running runs",
  queued: "queued runs",
  sessions: "sessions",
};

export const nameUnit = (unit: string) => UNITS[unit] ?? `${unit.replace("gpus:", "")} GPUs`;
type Scope = Pick<Quota, "pool" | "class" | "partition" | "except_classes" | "except_partitions">;

export function nameScope(quota: Scope): string {
  const places = [quota.pool, quota.partition && `partition ${quota.partition}`, quota.class && `class ${quota.class}`];
  const exceptions = [
    ...(quota.except_classes ?? []).map((name) => `class ${name}`),
    ...(quota.except_partitions ?? []).map((name) => `partition ${name}`),
  ];
  const within = places.map((place) => (place ? ` in ${place}` : "")).join("");
  return exceptions.length > 0 ? `${within}, except in ${exceptions.join(", ")}` : within;
}

export const scopeKey = (quota: Scope & Pick<Quota, "unit">) => `${quota.unit}${nameScope(quota)}`;
const nameHolder = (quota: Partial<Quota>) =>
  quota.team ? `Team ${quota.team}` : (quota.user ?? (quota.each_user ? "Each user" : "Everyone together"));

export function Limits({ quotas }: { quotas: Quota[] }) {
  const formatBudget = ({ budget, spent_hours, each_user }: Quota) =>
    budget && `${each_user ? "" : `${count(spent_hours ?? 0)} of `}${count(budget.hours)} hours per ${budget.period}`;
  return (
    <Card title="GPUs and runs">
      <Table
        label="Quotas on runs"
        rows={quotas}
        rowKey={(quota) => `${quota.workspace} ${nameHolder(quota)} ${scopeKey(quota)}`}
        columns={[
          {
            title: "Who",
            kind: "name",
            cell: (quota) => (
              <>
                {escapeInvisible(nameHolder(quota))} {quota.user && !quota.allowance && <span class="muted">(as each user)</span>}
              </>
            ),
          },
          workspaceColumn(quotas),
          { title: "Counts", kind: "text", cell: (quota) => nameUnit(quota.unit) + nameScope(quota) },
          { title: "Used", kind: "number", cell: (quota) => !quota.each_user && count(quota.used) },
          { title: "Guaranteed", kind: "number", minor: true, cell: (quota) => quota.allowance?.nominal || "" },
          { title: "Limit", kind: "number", cell: (quota) => quota.limit },
          { title: "Budget", minor: true, cell: formatBudget },
          quotas.some((quota) => may("operator", quota.workspace)) && {
            title: "Actions",
            cell: (quota) => <SetQuota quota={quota} />,
          },
        ]}
      />
    </Card>
  );
}

type Props = { quota?: Quota };

export function SetQuota(props: Props) {
  return (
    <ActionButton
      label={props.quota ? "Edit" : "Set a quota"}
      look={props.quota ? undefined : "primary"}
      needs="operator"
      workspace={props.quota?.workspace}
      dialog={(close) => <QuotaForm {...props} onClose={close} />}
    />
  );
}

function describeAllowance({ nominal = 0, borrowing_limit, budget }: Partial<Schema<"RunAllowance">> = {}) {
  const parts = [
    nominal && `${nominal} guaranteed`,
    borrowing_limit != null && `at most ${nominal + borrowing_limit}`,
    budget && `${budget.hours} hours per ${budget.period}`,
  ];
  return parts.filter(Boolean).join(", ") || "no quota of its own";
}

function listAmounts(quota?: Quota) {
  return {
    limit: String(quota?.limit ?? ""),
    nominal: String(quota?.allowance?.nominal || ""),
    hours: String(quota?.budget?.hours ?? ""),
    period: String(quota?.budget?.period ?? "month"),
  };
}

/** Lists the lab's users, teams, pools and units, for the form to offer. */
function useKnownNames(workspace: string, quotas: Quota[]) {
  const useItems = <Item,>(path: string, query = {}) => useGet<Paged<Item>>(path, query, { live: false }).data?.items ?? [];
  const scope = { workspace };
  const listNames = (items: { name: string }[]) => items.map(({ name }) => name);
  const models = useItems<Schema<"PoolShareView">>("/shares", scope).flatMap((pool) => pool.gpu_models);
  const units = [
    ...Object.keys(UNITS),
    ...quotas.map(({ unit }) => unit),
    ...models.map(({ model }) => `gpus:${shortenModel(model)}`),
  ];
  return {
    users: listNames(useItems<Schema<"UserView">>("/users")),
    teams: listNames(useItems<Schema<"TeamView">>("/teams", scope)),
    pools: listNames(useItems<Schema<"PoolView">>("/pools", scope)),
    units: [...new Set(units)],
  };
}

function QuotaForm({ quota, onClose }: Props & { onClose: () => void }) {
  const [who, bindWho] = useFields(() => ({
    workspace: quota?.workspace ?? workspace.value ?? "default",
    unit: quota?.unit ?? "gpus",
    holder: quota?.team ? "team" : quota?.user ? "user" : quota && !quota.each_user ? "" : "each-user",
    name: quota?.team ?? quota?.user ?? "",
    pool: quota?.pool ?? "",
  }));
  const loaded = useGet<Paged<Quota>>("/run-quotas", { workspace: who.workspace });
  const quotas = loaded.data?.items ?? (quota ? [quota] : []);
  const isNamed = who.holder === "team" || who.holder === "user";
  const key = {
    unit: who.unit,
    pool: who.pool || undefined,
    class: quota?.class,
    partition: quota?.partition,
    except_classes: quota?.except_classes,
    except_partitions: quota?.except_partitions,
    each_user: who.holder === "each-user",
    ...(isNamed && { [who.holder]: who.name }),
  };
  const related = quotas.filter((other) => scopeKey(other) === scopeKey(key));
  const present = related.find((other) => nameHolder(other) === nameHolder(key));
  const inherited = who.holder === "user" ? related.find((other) => other.each_user) : undefined;
  const before = present?.allowance ?? undefined;
  // A field that the user has not touched follows the present quota of the chosen holder.
  const [amounts, bind] = useEdits(listAmounts(present ?? inherited));
  const form = { ...who, ...amounts };
  const known = useKnownNames(who.workspace, quotas);
  const nominal = form.holder === "team" ? Number(form.nominal) : 0;
  const limitProblem =
    checkWholeNumber(form.limit) ?? (form.limit && Number(form.limit) < nominal ? "It is below the guarantee" : undefined);
  const isValid = !(limitProblem || checkWholeNumber(form.nominal) || checkWholeNumber(form.hours)) && (!isNamed || !!form.name);
  const budget = form.hours ? { hours: Number(form.hours), period: form.period as Schema<"QuotaPeriod"> } : undefined;
  const isRemoved = !form.limit && !nominal && !budget && (before?.weight ?? 1) === 1;
  const allowance = isRemoved
    ? undefined
    : { ...before, nominal, borrowing_limit: form.limit ? Number(form.limit) - nominal : undefined, budget };
  const extras = [
    ...(allowance && (budget || before?.budget) ? ["--budget", budget ? `${budget.hours}/${budget.period}` : "none"] : []),
    ...((allowance?.weight ?? 1) === 1 ? [] : ["--weight", allowance?.weight]),
    ...(allowance?.lending_limit == null ? [] : ["--lending-limit", allowance.lending_limit]),
  ];
  // The command takes a plain limit only if nothing else is set.
  const options = [
    ...(isRemoved
      ? ["none"]
      : nominal || !form.limit || extras.length > 0
        ? ["--nominal", nominal, "--borrowing-limit", allowance?.borrowing_limit ?? "none"]
        : [form.limit]),
    ...extras,
    ...[
      form.holder && `--for-${form.holder}`,
      isNamed && form.name,
      form.pool && "--pool",
      form.pool,
      key.class && "--class",
      key.class,
      key.partition && "--partition",
      key.partition,
    ],
    ...(key.except_classes ?? []).flatMap((name) => ["--except-class", name]),
    ...(key.except_partitions ?? []).flatMap((name) => ["--except-partition", name]),
  ];
  const exempt = related.flatMap((other) => (other.allowance?.borrowing_limit != null && other.user) || []);
  const over = useHoldings(who.workspace, key, related).filter(
    ({ holder, used, isUser }) =>
      form.limit &&
      used > Number(form.limit) &&
      (key.each_user ? isUser && !exempt.includes(holder) : holder === nameHolder(key)),
  );
  return (
    <Confirmation
      title={quota ? "Edit a quota" : "Set a quota"}
      label={isRemoved && before ? "Remove the quota" : "Save"}
      onClose={onClose}
      labels={{ user: "User", team: "Team", pool: "Pool", limit: "Limit" }}
      disabled={!loaded.data || !isValid || (isRemoved && !before)}
      commands={
        isValid && (allowance || before) ? [command("quota", "set", form.unit, ...options, ...inWorkspace(who.workspace))] : []
      }
      run={async () => {
        const saved = await send<Quota>("PUT", "/run-quotas", { ...key, allowance }, { workspace: who.workspace });
        return [`The quota is ${isRemoved ? "removed" : "saved"}`, ...(saved.warnings ?? [])].join("\n");
      }}
    >
      <div class="fields">
        {!quota && (
          <>
            <WorkspaceField {...bindWho("workspace")} />
            <Field
              label="For"
              options={[
                ["each-user", "Each user"],
                ["user", "One user"],
                ["team", "A team"],
                ["", "Everyone together"],
              ]}
              {...bindWho("holder")}
            />
            {isNamed && (
              <Field
                label={form.holder === "team" ? "Team" : "User"}
                suggestions={form.holder === "team" ? known.teams : known.users}
                required
                {...bindWho("name")}
              />
            )}
            <Field label="Counts" options={known.units.map((unit) => [unit, nameUnit(unit)])} {...bindWho("unit")} />
            <Field label="Pool" options={["", ...known.pools].map((pool) => [pool, pool || "All pools"])} {...bindWho("pool")} />
          </>
        )}
        <Field label="Limit" placeholder="None" problem={limitProblem} {...bind("limit")} />
        {form.holder === "team" && (
          <Field label="Guaranteed" placeholder="0" problem={checkWholeNumber(form.nominal)} {...bind("nominal")} />
        )}
        <Field label="Budget, in hours" placeholder="None" problem={checkWholeNumber(form.hours)} {...bind("hours")} />
        {budget && <Field label="Per" options={["day", "week", "month"].map((period) => [period, period])} {...bind("period")} />}
      </div>
      {loaded.error && <Failure error={loaded.error} retry={loaded.reload} />}
      {isValid && (
        <Facts
          items={[
            ["Quota", `${nameHolder(key)}: ${nameUnit(form.unit)}${nameScope(key)}`],
            ["Now", describeAllowance(before)],
            ["Afterwards", describeAllowance(allowance)],
          ]}
        />
      )}
      {over.length > 0 && (
        <Notice tone="warn">
          <Sentence
            text={`Above this limit: ${over.map(({ holder, used }) => `${holder} with ${count(used)}`).join(", ")}. Their runs continue, but no further one starts.`}
          />
        </Notice>
      )}
      {nominal > (before?.nominal ?? 0) && (
        <Notice tone="warn">Runs that borrow may be stopped when the team claims its guarantee.</Notice>
      )}
    </Confirmation>
  );
}

/** Lists what teams and users hold of a unit. Before a first quota counts it, only the shares of the pools know. */
function useHoldings(workspace: string, key: Scope & Pick<Quota, "unit">, related: Quota[]) {
  const pools = useGet<Paged<Schema<"PoolShareView">>>("/shares", { workspace }, { live: 5 }).data?.items ?? [];
  const field = ({ gpus: "gpus", vcpus: "vcpu", runs: "running" } as const)[key.unit];
  const holdings = new Map<string, { holder: string; used: number; isUser: boolean }>();
  const add = (who: Partial<Quota>, amount: number) => {
    const holder = nameHolder(who);
    holdings.set(holder, { holder, used: (holdings.get(holder)?.used ?? 0) + amount, isUser: !!who.user });
  };
  if (!field || key.class || key.partition) {
    for (const quota of related) add(quota, quota.used);
    return [...holdings.values()];
  }
  for (const { team, share, people } of pools.flatMap(({ pool, teams }) => (key.pool && key.pool !== pool ? [] : teams))) {
    add({}, share[field]);
    if (team) add({ team }, share[field]);
    for (const person of people) add({ user: person.user }, person.share[field]);
  }
  return [...holdings.values()];
}
