// The form that sets the quota of a VM family, in one tier, for a region, a workspace or a team.
import {
  ActionButton,
  Confirmation,
  checkWholeNumber,
  command,
  count,
  Facts,
  Failure,
  Field,
  Notice,
  type Paged,
  route,
  type Schema,
  send,
  useEdits,
  useFields,
  useGet,
  workspace,
} from "../../parts";
import { tierName } from "./shared";

type Account = Schema<"QuotaView">;
type Allowance = Schema<"QuotaAllowance">;
type Key = Pick<Account, "region" | "family" | "tier" | "workspace" | "team">;
type Amounts = ReturnType<typeof listAmounts>;

const LABELS = { family: "VM family", region: "Provider or region", limit: "Limit", workspace: "Workspace", team: "Team" };

export const formatLedger = (key: Key) => `${key.family ?? "All families"}, ${tierName(key.tier)}, in ${key.region}`;
export const formatAccount = ({ workspace, team }: Key) =>
  team ? `Team ${team}` : workspace ? `Workspace ${workspace}` : "Whole region";

/** Without `account`, the form asks for one. */
export function SetVmQuota({ account }: { account?: Account }) {
  return (
    <ActionButton
      label={account ? "Edit" : "Set a VM quota"}
      look={account ? undefined : "primary"}
      needs="operator"
      workspace=""
      dialog={(close) => <VmQuotaForm account={account} onClose={close} />}
    />
  );
}

function listAmounts(account?: Account) {
  const allowance = account?.allowance;
  return {
    limit: String(account?.limit ?? ""),
    // What a region owns is its limit.
    nominal: String((account?.workspace && allowance?.nominal) || ""),
    hours: String(allowance?.budget?.vcpu_hours ?? ""),
    period: String(allowance?.budget?.period ?? "month"),
  };
}

/** Returns the body of the request, and the options of `tidegate quota set` that do the same. */
function buildChange(key: Key, amounts: Amounts, before?: Allowance | null): [Schema<"QuotaPut">, (string | number)[]] {
  const limit = amounts.limit ? Number(amounts.limit) : undefined;
  const guarantee = key.workspace ? Number(amounts.nominal) : 0;
  const period = amounts.period as Schema<"QuotaPeriod">;
  const budget = amounts.hours ? { vcpu_hours: Number(amounts.hours), period } : undefined;
  const isPlain = !guarantee && !budget && (before?.weight ?? 1) === 1 && before?.lending_limit == null;
  if (isPlain) return [{ ...key, limit }, [limit ?? "none"]];

  const nominal = key.workspace ? guarantee : (limit ?? 0);
  const borrowing_limit = limit === undefined ? undefined : limit - nominal;
  const options = ["--nominal", nominal, "--borrowing-limit", borrowing_limit ?? "none"];
  if (budget || before?.budget) options.push("--budget", budget ? `${budget.vcpu_hours}/${period}` : "none");
  return [{ ...key, allowance: { ...before, nominal, borrowing_limit, budget } }, options];
}

function describeAmounts({ limit, nominal, hours, period }: Amounts) {
  const parts = [
    limit && `at most ${limit} vCPU`,
    nominal && `${nominal} guaranteed`,
    hours && `${hours} vCPU-hours per ${period}`,
  ];
  return parts.filter(Boolean).join(", ") || "no quota of its own";
}

function isSameKey(one: Key, other: Key) {
  const fields = ["region", "tier", "workspace", "team"] as const;
  return one.family?.toLowerCase() === other.family?.toLowerCase() && fields.every((field) => one[field] === other[field]);
}

function VmQuotaForm({ account, onClose }: { account?: Account; onClose: () => void }) {
  const accounts = useGet<Paged<Account>>("/quotas");
  const [who, bindWho] = useFields(() => ({
    region: account?.region ?? "local",
    family: account?.family ?? "",
    tier: account?.tier ?? "dedicated",
    holder: account?.team ? "team" : account?.workspace ? "workspace" : "",
    workspace: account?.workspace ?? workspace.value ?? "default",
    team: account?.team ?? "",
  }));
  const key: Key = {
    region: who.region,
    family: who.family.trim() || undefined,
    tier: who.tier,
    workspace: who.holder ? who.workspace : undefined,
    team: who.holder === "team" ? who.team : undefined,
  };
  const present = accounts.data ? accounts.data.items.find((other) => isSameKey(other, key)) : account;
  const [edited, bind] = useEdits(listAmounts(present));
  const amounts = { ...edited, nominal: key.workspace ? edited.nominal : "" };
  const isBelowGuarantee = amounts.limit && Number(amounts.limit) < Number(amounts.nominal);
  const limitProblem = checkWholeNumber(amounts.limit) ?? (isBelowGuarantee ? "It is below the guarantee" : undefined);
  const isValid = !(limitProblem || checkWholeNumber(amounts.nominal) || checkWholeNumber(amounts.hours)) && key.team !== "";
  const [body, options] = buildChange(key, amounts, present?.allowance);
  const isRemoved = body.limit === undefined && !body.allowance;
  const where = [key.workspace && "--for-workspace", key.workspace, key.team && "--for-team", key.team];
  const line = command("quota", "set", key.family ?? "all", ...options, "--tier", key.tier, "--region", key.region, ...where);
  const save = async () => {
    const { warnings = [] } = await send<Account>("PUT", "/quotas", body);
    return [`The quota is ${isRemoved ? "removed" : "saved"}`, ...warnings].join("\n");
  };
  return (
    <Confirmation
      title={account ? "Edit a VM quota" : "Set a VM quota"}
      label={isRemoved && present?.allowance ? "Remove the quota" : "Save"}
      labels={LABELS}
      disabled={!accounts.data || !isValid || (isRemoved && !present?.allowance)}
      commands={isValid ? [line] : []}
      run={save}
      onClose={onClose}
    >
      <div class="fields">
        {!account && <KeyFields who={who} bind={bindWho} accounts={accounts.data?.items ?? []} />}
        <Field label="Limit, in vCPU" placeholder="None" problem={limitProblem} {...bind("limit")} />
        {key.workspace && (
          <Field label="Guaranteed" placeholder="0" problem={checkWholeNumber(amounts.nominal)} {...bind("nominal")} />
        )}
        <Field label="Budget, in vCPU-hours" placeholder="None" problem={checkWholeNumber(amounts.hours)} {...bind("hours")} />
        {amounts.hours && (
          <Field label="Per" options={["day", "week", "month"].map((text) => [text, text])} {...bind("period")} />
        )}
      </div>
      {accounts.error && <Failure error={accounts.error} retry={accounts.reload} />}
      {isValid && (
        <Facts
          items={[
            ["Quota", `${formatAccount(key)}: ${formatLedger(key)}`],
            ["Now", describeAmounts(listAmounts(present))],
            ["Afterwards", describeAmounts(amounts)],
          ]}
        />
      )}
      {isValid && present && amounts.limit && present.used > Number(amounts.limit) && (
        <Notice tone="warn">{count(present.used)} vCPU are in use. No new VM is granted until that falls below the limit.</Notice>
      )}
    </Confirmation>
  );
}

type Who = Record<"region" | "family" | "tier" | "holder" | "workspace" | "team", string>;
type KeyFieldsProps = {
  who: Who;
  bind: (key: keyof Who) => { value: string; onChange: (value: string) => void };
  accounts: Account[];
};

function KeyFields({ who, bind, accounts }: KeyFieldsProps) {
  const useItems = <Item,>(path?: string, query = {}) => useGet<Paged<Item>>(path, query, { live: false }).data?.items ?? [];
  const pools = useItems<Schema<"PoolView">>("/pools").map((pool) => ({ region: pool.location, family: pool.family }));
  const providers = useItems<{ name: string }>("/providers").map(({ name }) => name);
  const workspaces = useItems<Schema<"WorkspaceView">>("/workspaces").map(({ name }) => name);
  const teams = useItems<Schema<"TeamView">>("/teams", { workspace: who.workspace }).map(({ name }) => name);
  const sizesPath = providers.includes(who.region) ? route`/providers/${who.region}/sizes` : undefined;
  const sizes = useItems<Schema<"SizeView">>(who.region === "local" ? "/sizes" : sizesPath, sizesPath ? { tier: who.tier } : {});
  const known = [...pools, ...accounts, ...sizes.map(({ family }) => ({ region: who.region, family }))];
  const toOptions = (names: string[]) => [...new Set(names)].map((name): [string, string] => [name, name]);
  const families = known.flatMap(({ region, family }) => (region === who.region && family) || []);
  return (
    <>
      <Field
        label={LABELS.region}
        options={toOptions(["local", ...providers, ...known.map(({ region }) => region)])}
        {...bind("region")}
      />
      <Field label={LABELS.family} placeholder="All families together" suggestions={[...new Set(families)]} {...bind("family")} />
      <Field
        label="Tier"
        options={[
          ["dedicated", "Dedicated"],
          ["low_priority", "Low-priority (spot)"],
        ]}
        {...bind("tier")}
      />
      <Field
        label="For"
        options={[
          ["", "The whole region"],
          ["workspace", "A workspace"],
          ["team", "A team"],
        ]}
        {...bind("holder")}
      />
      {who.holder && (
        <Field label={LABELS.workspace} options={toOptions([who.workspace, ...workspaces].sort())} {...bind("workspace")} />
      )}
      {who.holder === "team" && <Field label={LABELS.team} required suggestions={teams} {...bind("team")} />}
    </>
  );
}
