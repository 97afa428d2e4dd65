// The requests that the "Apply" button sends: one for each command that the server shows with a reason or a suggestion.
import { ApiError, asError, command, get, inWorkspace, type Paged, roleFor, route, type Schema, send } from "../../parts";
import { parseTime } from "./changes";

export type Run = { name: string; workspace: string; owner?: string };
type UserAction = Record<string, unknown>;
type Step = { needs: Schema<"RoleName">; isOfCluster?: boolean; send: () => Promise<unknown> };
export type Remedy = {
  title: string;
  /** Says what is changed, if the title does not. */
  detail?: string;
  commands: string[];
  needs: Schema<"RoleName">;
  workspace: string;
  /** The run that takes the place of the waiting one, if the remedy submits it again. */
  successor?: string;
  run: () => Promise<unknown>;
};

/** Returns the remedy for the `action` of a reason, if it has one. */
export function findRemedy({ action, hint }: Schema<"Reason">, run: Run): Remedy | undefined {
  const step = action && buildStep(action, run);
  if (!step) return undefined;
  const rest = { needs: step.needs, workspace: step.isOfCluster ? "" : run.workspace, run: step.send };
  const [verb = "", noun = ""] = String(action.kind).split("_");
  if (verb === "set") {
    // Only a user who may raise the quota is given the command, which has the new amounts.
    const line = /`(tidegate quota set [^`]*)`/.exec(hint ?? "")?.[1];
    return line ? { ...rest, title: "Raise the quota", detail: line, commands: [line] } : undefined;
  }
  const name = String(action[noun]);
  const title = `${verb === "release" ? "Release" : "Resume"} ${noun} ${name}`;
  return { ...rest, title, commands: [command(noun, verb, name, ...inWorkspace(run.workspace))] };
}

export function combineRemedies(suggestion: Schema<"SuggestionView">, run: Run, title: string): Remedy | undefined {
  const { actions = [], commands } = suggestion;
  const steps = actions.flatMap((action) => buildStep(action, run) ?? []);
  if (steps.length === 0 || steps.length < actions.length) return undefined;
  const sendAll = async () => {
    for (const [at, step] of steps.entries()) {
      await step.send().catch((thrown) => {
        if (at === 0) throw thrown;
        const done = commands.slice(0, at).map((text) => `\`${text}\``);
        throw new ApiError(409, `Only this was done: ${done.join(", ")}. The rest has failed: ${asError(thrown).message}`);
      });
    }
  };
  return {
    title,
    commands,
    needs: steps.some(({ needs }) => needs === "operator") ? "operator" : "contributor",
    workspace: steps.some(({ isOfCluster }) => isOfCluster) ? "" : run.workspace,
    successor: actions.find(({ kind }) => kind === "submit_like")?.name as string | undefined,
    run: sendAll,
  };
}

function buildStep({ kind, ...to }: UserAction, run: Run): Step | undefined {
  const post = (needs: Step["needs"], path: string, body?: unknown): Step => ({
    needs,
    send: () => send("POST", path, body, { workspace: run.workspace }),
  });
  const ofRun = (verb: string, body?: unknown) => post(roleFor(run), route`/runs/${String(to.run ?? to.like)}/${verb}`, body);
  switch (kind) {
    case "release_run":
      return ofRun("release");
    case "cancel_run":
      return ofRun("cancel");
    case "set_priority":
      return ofRun("set", { priority: to.priority });
    case "set_expected_time":
      return ofRun("set", { expected_time: parseTime(String(to.time)) });
    case "submit_like": {
      // The copy would belong to whoever clicks, so another person's run is left to its owner.
      const changes = (to.set as string[][]).map((pair) => pair.join("="));
      return roleFor(run) === "contributor" ? ofRun("resubmit", { name: to.name, changes }) : undefined;
    }
    case "resume_pool":
      return post("operator", route`/pools/${String(to.pool)}/resume`, {});
    case "resume_node":
      return to.node ? post("operator", route`/nodes/${String(to.node)}/resume`, {}) : undefined;
    case "resume_gpu":
      return post("operator", route`/nodes/${String(to.node)}/gpus/${String(to.device)}/resume`);
    case "set_max_instances":
      return post("operator", route`/pools/${String(to.pool)}/set`, { changes: [`max_instances=${to.max_instances}`] });
    case "set_quota":
      return { needs: "operator", isOfCluster: true, send: () => send("PUT", "/quotas", to) };
    case "set_run_quota":
      return { needs: "operator", send: () => setRunQuota(to as RunQuotaAction) };
    case "set_max_running":
      return { needs: "operator", isOfCluster: true, send: () => setMaxRunning(String(to.workspace), to.max_running) };
    default:
      return undefined;
  }
}

/** The route replaces both limits of a workspace, so the other one is read just before. */
async function setMaxRunning(workspace: string, max_running: unknown) {
  const { items } = await get<Paged<Schema<"WorkspaceView">>>("/workspaces");
  const { max_open } = items.find(({ name }) => name === workspace) ?? {};
  return send("PUT", route`/workspaces/${workspace}`, { max_open, max_running });
}

/** The scheduler's own form of a quota of runs. A variant with a value is a map with one key. */
type RunQuotaAction = {
  key: {
    scope: Pick<Schema<"RunQuotaPut">, "class" | "partition" | "except_classes" | "except_partitions"> & {
      workspace: string;
      pools: "all" | { named: string };
      unit: string | { gpus_of_model: string };
    };
    holder: "everyone" | "each_user" | { team: string } | { user: string };
  };
  allowance: Schema<"QuotaAllowance">;
};

const UNITS: Record<string, string> = { running_runs: "runs", queued_runs: "queued", memory_gib: "memory" };

function setRunQuota({ key: { scope, holder }, allowance }: RunQuotaAction) {
  const { workspace, pools, unit, ...places } = scope;
  const { budget } = allowance;
  const body: Schema<"RunQuotaPut"> = {
    ...places,
    ...(typeof holder === "string" ? { each_user: holder === "each_user" } : holder),
    unit: typeof unit === "string" ? (UNITS[unit] ?? unit) : `gpus:${unit.gpus_of_model}`,
    pool: pools === "all" ? undefined : pools.named,
    allowance: { ...allowance, budget: budget && { hours: budget.vcpu_hours, period: budget.period } },
  };
  return send("PUT", "/run-quotas", body, { workspace });
}
