// Registers a run's files as a model version, and lists the versions that the run has produced.
import { useState } from "preact/hooks";
import {
  ActionButton,
  Confirmation,
  command,
  Field,
  get,
  go,
  inWorkspace,
  link,
  ModelLink,
  Notice,
  type Pace,
  type Paged,
  param,
  route,
  type Schema,
  Show,
  send,
  useGet,
  useLoad,
} from "../../parts";
import type { FileEntry } from "../files/Files";
import { SESSION_COMMAND } from "../start/OpenLinks";
import { flatten } from "./cells";
import { type AnyRun, fetchDirectories, findBestTrial, isJob } from "./run-files";

const MAX_CHOICES = 300;
/** The number of digits at the end of a job's MLflow run id that encode the element. */
const ELEMENT_DIGITS = 8;

export function Register({ run, look }: { run: AnyRun; look?: "primary" }) {
  return (
    <ActionButton
      label="Register model"
      look={look}
      workspace={run.workspace}
      dialog={(close) => <RegisterDialog run={run} onClose={close} />}
    />
  );
}

/** The files and directories that can be registered. Likely models come first, then the file that is open in the preview. */
async function fetchChoices(run: AnyRun, signal: AbortSignal) {
  const { directories } = await fetchDirectories(run, undefined, signal);
  const lists = directories.map(async (directory) => {
    const entries = await get<FileEntry[]>(directory.path, directory.query, signal);
    const paths = new Set(entries.map(({ path }) => path));
    return [{ path: "", kind: "dir" }, ...entries].map(({ path, kind }) => {
      const key = `${directory.key}/${path}`;
      const isMlflow = paths.has(path ? `${path}/MLmodel` : "MLmodel");
      const rank = () => {
        if (isMlflow) return 0;
        if (kind === "dir" && /model[^/]*\/?$/i.test(key)) return 1;
        if (key === param("file")) return 2;
        return kind === "dir" ? 3 : 4;
      };
      const title = `${directory.title}${path && `: ${path}`}${isMlflow ? " (MLflow model)" : ""}`;
      return { key, title, rank: rank(), ...directory.source(path) };
    });
  });
  return (await Promise.all(lists)).flat().sort((left, right) => left.rank - right.rank);
}

const SESSION_PATH = "File or directory of the session";

/** The files of a session are no output, but are stored as its checkpoint. */
function findInSession(session: string, typed: string) {
  const path = typed.trim().replace(/^[~.]\//, "");
  return {
    address: `azureml://jobs/${session}/outputs/checkpoint/paths/${path}`,
    args: [path, "--run", session, "--output-name", "checkpoint"],
  };
}

function RegisterDialog({ run, onClose }: { run: AnyRun; onClose: () => void }) {
  const scope = { workspace: run.workspace };
  const [name, setName] = useState("");
  const [key, setKey] = useState<string>();
  const choices = useLoad(run.name, (signal) => fetchChoices(run, signal), { live: false });
  const models = useGet<Paged<Schema<"AssetView">>>("/models", scope, { live: false }).data?.items.filter(({ latest }) => latest);
  const [typedPath, setTypedPath] = useState("");
  const isSession = isJob(run) && !!flatten(run.job).command?.includes(SESSION_COMMAND);
  const listed = choices.data?.find((choice) => choice.key === key) ?? choices.data?.[0];
  const chosen = isSession && typedPath.trim() ? findInSession(run.name, typedPath) : listed;
  const known = models?.find((model) => model.name === name);
  const register = async () => {
    const { version } = await send<Schema<"AssetView">>(
      "PUT",
      route`/models/${name}`,
      { definition: { path: chosen?.address } },
      scope,
    );
    go(link(route`/models/${name}`, { ...scope, version }));
    return version === known?.version
      ? `${name}:${version} has these files already, so no version was added`
      : `Registered ${name}:${version}`;
  };
  return (
    <Confirmation
      title="Register a model"
      label="Register"
      labels={{ path: isSession ? SESSION_PATH : "Files" }}
      disabled={!chosen}
      run={register}
      onClose={onClose}
      commands={chosen?.args ? [command("model", "register", name || "NAME", ...chosen.args, ...inWorkspace(run.workspace))] : []}
    >
      <Field label="Model name" required value={name} onChange={setName} suggestions={models?.map((model) => model.name) ?? []} />
      {known && (
        <small>
          This adds a version after {known.name}:{known.version}.
        </small>
      )}
      <Show of={choices}>
        {(all) =>
          listed ? (
            <>
              <Field
                label="Files"
                value={listed.key}
                onChange={setKey}
                options={all.slice(0, MAX_CHOICES).map((choice) => [choice.key, choice.title])}
              />
              {all.length > MAX_CHOICES && <small>To register a file that is not listed, open it under Outputs first.</small>}
            </>
          ) : (
            !isSession && <Notice tone="warn">This run has no outputs or artifacts to register.</Notice>
          )
        }
      </Show>
      {isSession && (
        <>
          <Field label={SESSION_PATH} placeholder="Such as thesis/model" value={typedPath} onChange={setTypedPath} />
          <small>The model gets these files as the session last stored them, and the readers of the workspace can see it.</small>
        </>
      )}
    </Confirmation>
  );
}

/** The tracked run of a job, and for a sweep also that of its best trial, from which its models are registered. */
export function useResultRuns(run: AnyRun, pace?: Pace) {
  const scope = { workspace: run.workspace };
  const fetcher = async (signal: AbortSignal) => {
    const best = isJob(run) && run.state === "Completed" ? await findBestTrial(run, signal) : undefined;
    const runs = best ? `${run.name},${best}` : run.name;
    return (await get<Paged<Schema<"TrackedRun">>>("/tracked-runs", { ...scope, runs }, signal)).items;
  };
  return useLoad(`${run.workspace}/${run.name}`, fetcher, pace);
}

/** The versions that come from these runs or from their elements. Only ids are compared, since a name can be used again. */
export function filterVersionsByRun(runs: Schema<"TrackedRun">[], versions: Schema<"AssetView">[]) {
  return versions.filter(({ run_id }) => runs.some(({ id }) => run_id?.startsWith(id.slice(0, -ELEMENT_DIGITS))));
}

export function useModelLinks(runs: Schema<"TrackedRun">[], workspace: string) {
  const versions = useGet<Paged<Schema<"AssetView">>>("/models", { workspace }, { live: 10 }).data?.items ?? [];
  const own = filterVersionsByRun(runs, versions);
  return (
    own.length > 0 && (
      <span class="row">
        {own.map(({ name, version }) => (
          <ModelLink key={`${name}:${version}`} id={`${name}:${version}`} workspace={workspace} />
        ))}
      </span>
    )
  );
}
