// The top of the overview in a cluster with GPUs: what is free, and the viewer's runs, limits and budgets.
import {
  Badge,
  Card,
  count,
  escapeInvisible,
  hasEnded,
  hasOtherWorkspaces,
  isInAllWorkspaces,
  link,
  Meter,
  may,
  type Paged,
  plural,
  type Schema,
  Sentence,
  Show,
  Table,
  Time,
  useGet,
  user,
  useWorkspaceList,
  workspace,
} from "../../parts";
import { capitalize, NodeLink, sum } from "../cluster/shared";
import { formatAccount, formatLedger } from "../cluster/VmQuota";
import {
  Cause,
  formatRunDuration,
  nameColumn,
  ON_NODES,
  Progress,
  type RunCounts,
  type RunRow,
  runKey,
  stateColumn,
  WaitReason,
} from "../run/cells";
import { SESSION_COMMAND, useNotebooks } from "../start/OpenLinks";
import { nameScope, nameUnit, scopeKey } from "./Limits";
import { type Gpu, isInService } from "./machines";
import { FreeGpus, GPU_TONES, Tiles, useMachines } from "./Tiles";
import { findMonth, IdleRuns, type WasteLists } from "./Waste";

type Quota = Schema<"RunQuotaView">;

export function LabOverview() {
  const loaded = useMachines();
  return (
    <Show of={loaded}>
      {({ machines }) => {
        const gpus = machines.flatMap((machine) => machine.gpus);
        return (
          <>
            <div class="stats figures">
              <FreeGpus gpus={gpus} />
            </div>
            <div class="with-aside">
              <OwnRuns />
              <OwnShare />
            </div>
            <Card title="Machines" actions={<a href={link("/gpus")}>View the timeline</a>}>
              <Tiles machines={machines} />
            </Card>
            {may("operator") && <Faults gpus={gpus} />}
          </>
        );
      }}
    </Show>
  );
}

function OwnRuns() {
  const scope = { workspace: workspace.value, mine: true };
  // Ask separately, so that queued runs do not hide those that are running.
  const pace = { live: 2, every: 30 };
  const started = useGet<Paged<RunRow>>("/runs", { ...scope, state: ON_NODES, details: true, limit: 8 }, pace);
  const oldest = useGet<Paged<RunRow>>("/runs", { ...scope, state: "Queued", details: true, sort: "submitted", limit: 50 }, pace);
  const findStart = (run: RunRow) => run.starts_in_ms ?? Number.MAX_SAFE_INTEGER;
  const queued = oldest.data?.items.toSorted((a, b) => findStart(a) - findStart(b)).slice(0, 5) ?? [];
  const open = useGet<RunCounts>("/runs:counts", { ...scope, state: `Queued,${ON_NODES}` }, pace).data?.total ?? 0;
  const hidden = started.data && oldest.data ? open - started.data.items.length - queued.length : 0;
  const hasSessionList = useNotebooks().data?.notebooks;
  const useEndedRuns = (state: string, limit: number) =>
    useGet<Paged<RunRow>>("/runs", { ...scope, state, since: "7d", last_errors: true, limit }, { live: 5 }).data?.items ?? [];
  const ended = [...useEndedRuns("Failed", 3), ...useEndedRuns("Completed", 2)];
  const describe = (run: RunRow) => {
    if (run.state === "Queued") return <WaitReason run={run} isBrief />;
    if (run.state === "Failed") return <Cause run={run} />;
    if (hasEnded(run.state)) return <Time at={run.ended_at} />;
    return (
      <span class="row">
        {formatRunDuration(run)}
        <Progress run={run} />
      </span>
    );
  };
  return (
    <Card title="Your runs" actions={<a href={link("/runs", { owner: user.value?.name })}>View yours</a>}>
      <Show of={started}>
        {({ items }) => {
          const shown = [...items, ...queued].filter((run) => !(hasSessionList && run.command?.includes(SESSION_COMMAND)));
          const rows = [...new Map([...shown, ...ended].map((run) => [runKey(run), run])).values()];
          return rows.length === 0 ? (
            <p class="muted">You have no recent runs.</p>
          ) : (
            <Table
              label="Your runs"
              rows={rows}
              rowKey={runKey}
              columns={[
                nameColumn,
                stateColumn,
                { title: "GPUs", kind: "number", minor: true, cell: (run) => run.gpus },
                { title: "Status", kind: "text", cell: describe },
              ]}
            />
          );
        }}
      </Show>
      {hidden > 0 && (
        <a href={link("/runs", { mine: true, state: `Queued,${ON_NODES}` })}>{count(hidden)} more are queued or running</a>
      )}
    </Card>
  );
}

function Remainder({ text, used, of }: { text: string; used: number; of: number }) {
  return (
    <span class="amount">
      <span aria-hidden="true">{escapeInvisible(text)}</span>
      <Meter label={text} parts={[{ value: used, paint: used >= of * 0.9 ? "warn" : "busy" }]} max={of} />
    </span>
  );
}

const nameOtherWorkspace = (of: { workspace: string }) => (hasOtherWorkspaces([of]) ? ` in workspace ${of.workspace}` : "");
const listOwnTeams = (workspace: string) => user.value?.teams?.[workspace] ?? [];

function VmQuotaRemainders({ account }: { account: Schema<"QuotaView"> }) {
  const { used, limit, allowance, spent_vcpu_hours: spent } = account;
  const row = (taken: number, of: number, unit: string) => (
    <Remainder
      used={taken}
      of={of}
      text={`${formatAccount(account)}: ${count(Math.max(of - taken, 0))} of ${count(of)} ${unit} left (${formatLedger(account)})`}
    />
  );
  return (
    <>
      {limit != null && row(used, limit, "vCPU")}
      {allowance?.budget && row(spent ?? 0, allowance.budget.vcpu_hours, "vCPU-hours")}
    </>
  );
}

function describeFairShare({ pool, workspace, teams, gpu_models }: Schema<"PoolShareView">): string[] {
  const own = teams.flatMap(({ team, people }) =>
    people.flatMap(({ user: name, share }) => (name === user.value?.name ? [{ ...share, team }] : [])),
  );
  // The share of an idle row is what it would be if it had runs, so such rows do not add up.
  const active = own.filter(({ running, queued }) => running + queued > 0);
  const next = own.find(({ team }) => (team ?? undefined) === listOwnTeams(workspace)[0]) ?? own[0];
  const entitled = active.length > 0 ? sum(active, (row) => row.fair_share?.entitled ?? 0) : (next?.fair_share?.entitled ?? 0);
  const recent = sum(own, (row) => row.fair_share?.recent ?? 0);
  if (gpu_models.length === 0 || entitled === 0) return [];
  const percent = (fraction: number) => `${Math.round(100 * fraction)}%`;
  return [
    `Your fair share of ${pool}${nameOtherWorkspace({ workspace })} is ${percent(entitled)}, and your recent use ${percent(recent)}.`,
  ];
}

function QuotaRemainders({ quota }: { quota: Quota }) {
  const { used, limit, budget } = quota;
  const who = quota.team ? `Team ${quota.team}: ` : quota.user || quota.each_user ? "" : "Everyone: ";
  const unit = nameUnit(quota.unit);
  const row = (taken: number, of: number, what: string, more = "") => (
    <Remainder
      used={taken}
      of={of}
      text={`${who}${count(Math.max(of - taken, 0))} of ${count(of)} ${what} left${nameScope(quota)}${nameOtherWorkspace(quota)}${more}`}
    />
  );
  return (
    <>
      {limit != null && row(used, limit, unit)}
      {!!quota.allowance?.nominal && row(used, quota.allowance.nominal, `guaranteed ${unit}`)}
      {budget &&
        row(
          quota.spent_hours ?? 0,
          budget.hours,
          `${unit.replace(/s$/, "")}-hours`,
          budget.period === "day" ? " today" : ` this ${budget.period}`,
        )}
    </>
  );
}

function OwnShare() {
  const pace = { live: 5, every: 60 };
  const quotas = useGet<Paged<Quota>>("/run-quotas", { workspace: workspace.value }, pace);
  const accounts = useGet<Paged<Schema<"QuotaView">>>("/quotas", {}, pace);
  const shares =
    useWorkspaceList<Schema<"PoolShareView">>("/shares", {}, { live: 5 }).data?.items.flatMap(describeFairShare) ?? [];
  const limitsUser = (account: Schema<"QuotaView">) => {
    if (account.limit == null && !account.allowance?.budget) return false;
    if (!account.workspace) return true;
    const isCovered = isInAllWorkspaces.value || account.workspace === (workspace.value ?? "default");
    return isCovered && (!account.team || listOwnTeams(account.workspace).includes(account.team));
  };
  const listLimits = (items: Quota[], ofVms: Schema<"QuotaView">[]) => {
    const own = items.filter((quota) => quota.user === user.value?.name);
    const isReplaced = (quota: Quota) =>
      own.some((other) => other.workspace === quota.workspace && scopeKey(other) === scopeKey(quota));
    const inherited = items.filter((quota) => quota.each_user && !isReplaced(quota));
    const shared = items.filter((quota) =>
      quota.team ? listOwnTeams(quota.workspace).includes(quota.team) : !quota.user && !quota.each_user,
    );
    const all = [
      ...[...own, ...inherited, ...shared].map((quota, at) => <QuotaRemainders key={at} quota={quota} />),
      ...ofVms.filter(limitsUser).map((account, at) => <VmQuotaRemainders key={`vm ${at}`} account={account} />),
    ];
    return all.length > 0 ? all : <p class="muted">No quota or budget limits you.</p>;
  };
  return (
    <Card title="Your share and budget" actions={<a href={link("/share")}>Details</a>}>
      <Show of={quotas}>{({ items }) => <Show of={accounts}>{(ofVms) => listLimits(items, ofVms.items)}</Show>}</Show>
      {shares.length > 0 && <small>{shares.join(" ")}</small>}
    </Card>
  );
}

function Faults({ gpus }: { gpus: Gpu[] }) {
  const broken = gpus.filter((gpu) => !isInService(gpu)).sort((a, b) => +(b.state === "unhealthy") - +(a.state === "unhealthy"));
  const teams = useGet<WasteLists>(
    "/waste",
    { workspace: workspace.value, month: findMonth(), limit: 1 },
    { live: false, every: 300 },
  ).data?.teams;
  return (
    <div class="columns">
      <Card title={`Out of service: ${plural(broken.length, "GPU")}`} actions={<a href={link("/gpu-list")}>View the list</a>}>
        {broken.length === 0 ? (
          <p class="muted">Every GPU is in service.</p>
        ) : (
          <Table
            label="GPUs that are out of service"
            rows={broken.slice(0, 5)}
            rowKey={(gpu) => `${gpu.node}/${gpu.device}`}
            columns={[
              {
                title: "GPU",
                cell: (gpu) => (
                  <>
                    {gpu.device} of <NodeLink name={gpu.node} label={gpu.machine} />
                  </>
                ),
              },
              { title: "State", cell: (gpu) => <Badge tone={GPU_TONES[gpu.state]}>{capitalize(gpu.state)}</Badge> },
              { title: "Reason", kind: "text", cell: (gpu) => <Sentence text={gpu.reason ?? ""} /> },
            ]}
          />
        )}
      </Card>
      <Card title="Waste" actions={<a href={link("/waste")}>View the report</a>}>
        {teams && (
          <p class="muted">
            This month, {count(sum(teams, (row) => row.gpu_hours.idle))} of {count(sum(teams, (row) => row.gpu_hours.reserved))}{" "}
            reserved GPU-hours were idle.
          </p>
        )}
        <IdleRuns gpus={gpus} limit={5} />
      </Card>
    </div>
  );
}
