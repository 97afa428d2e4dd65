// The requests that the "Apply" button sends: one for each command that the server shows with a reason or a suggestion.
import { ApiError, asError, command, get, inWorkspace, type Paged, roleFor, route, type Schema, send } from "../../parts";
import { parseTime } from "./changes";

export type Run = { name: string; workspace: string; owner?: string };
type UserAction = Record<string, unknown>;
type Step = { needs: Schema<"RoleName">; isOfCluster?: boolean; send: () => Promise<unknown> };
export type Remedy = {
  title: string;
  commands: string[];
  needs: Schema<"RoleName">;
  workspace: string;
  /** The run that takes the place of the waiting one, if the remedy submits it again. */
  successor?: string;
  run: () => Promise<unknown>;
};

/** For the `action` of a reason. */
export function findRemedy(action: UserAction, run: Run): Remedy | undefined {
  const [verb = "", noun = ""] = String(action.kind).split("_");
  const name = action[noun];
  const step = buildStep(action, run);
  if (!step || typeof name !== "string" || !["release", "resume"].includes(verb)) return undefined;
  return {
    title: `${verb === "release" ? "Release" : "Resume"} ${noun} ${name}`,
    commands: [command(noun, verb, name, ...inWorkspace(run.workspace))],
    needs: step.needs,
    workspace: run.workspace,
    run: step.send,
  };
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
