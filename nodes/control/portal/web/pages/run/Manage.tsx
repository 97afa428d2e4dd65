// The actions that keep, tag and delete a run.
import { useState } from "preact/hooks";
import {
  Action,
  ActionButton,
  Confirmation,
  command,
  escapeInvisible,
  Field,
  go,
  inWorkspace,
  link,
  Notice,
  type Paged,
  roleFor,
  route,
  type Schema,
  send,
  sendToMlflow,
  Tags,
  useGet,
} from "../../parts";
import { filterVersionsByRun, useResultRuns } from "./Register";
import { type AnyRun, isJob } from "./run-files";

type TagMap = Record<string, string | null>;

export function Keep({ run }: { run: Schema<"RunDetails"> }) {
  return (
    <ActionButton
      label="Keep"
      needs={roleFor(run)}
      workspace={run.workspace}
      dialog={(close) => <KeepDialog run={run} onClose={close} />}
    />
  );
}

/** Returns the last day on which the run is kept, unless that is for ever. A date is kept until its end in UTC. */
function findLastDay({ keep_until }: Schema<"RunDetails">) {
  return keep_until && !keep_until.startsWith("9999") ? new Date(Date.parse(keep_until) - 1).toISOString().slice(0, 10) : "";
}

function KeepDialog({ run, onClose }: { run: Schema<"RunDetails">; onClose: () => void }) {
  const [date, setDate] = useState(findLastDay(run));
  const [span, setSpan] = useState(date ? "until" : "forever");
  const wanted = { until: span === "until" ? date : undefined, no_longer: span === "default" };
  const options = [span === "until" && "--until", wanted.until, wanted.no_longer && "--no-longer"];
  return (
    <Confirmation
      label={`Keep ${run.name}`}
      title={`Keep ${run.name}`}
      labels={{ until: "Date" }}
      disabled={span === "until" && date === findLastDay(run)}
      onClose={onClose}
      commands={[command("run", "keep", run.name, ...options, ...inWorkspace(run.workspace))]}
      run={() => send("POST", route`/runs/${run.name}/keep`, wanted, { workspace: run.workspace })}
    >
      <Field
        label="Keep the run, its logs and its outputs"
        value={span}
        onChange={setSpan}
        options={[
          ["forever", "Forever"],
          ["until", "Until a date"],
          ["default", "As long as other runs"],
        ]}
      />
      {span === "until" && <Field label="Date" type="date" required value={date} onChange={setDate} />}
    </Confirmation>
  );
}

/** `list` is the page that opens afterwards. */
export function Delete({ run, title = run.name, list = "/runs" }: { run: AnyRun; title?: string; list?: string }) {
  const remove = async () => {
    await send("DELETE", route`/${isJob(run) ? "runs" : "tracked-runs"}/${run.name}`, undefined, { workspace: run.workspace });
    go(link(list), { replace: true });
    return `Deleted ${title}`;
  };
  return (
    <Action
      label="Delete"
      title={`Delete ${title}`}
      look="danger"
      needs={roleFor(run)}
      workspace={run.workspace}
      commands={[command("run", "delete", run.name, ...inWorkspace(run.workspace))]}
      run={remove}
    >
      <p>
        This deletes the run with its files, metrics and parameters, and cannot be undone. Models registered from it keep their
        files and can still be served, but no longer show its metrics and parameters.
      </p>
      {isJob(run) && run.keep_until && Date.parse(run.keep_until) > Date.now() && (
        <Notice tone="warn">This run is marked to be kept. Deleting it overrides that.</Notice>
      )}
      <AffectedModels run={run} />
    </Action>
  );
}

function AffectedModels({ run }: { run: AnyRun }) {
  const scope = { workspace: run.workspace };
  const tracked = useResultRuns(run, { live: false });
  const models = useGet<Paged<Schema<"AssetView">>>("/models", scope, { live: false });
  const endpoints = useGet<Paged<Schema<"EndpointStatus">>>("/endpoints:status", scope, { live: false });
  const error = tracked.error ?? models.error ?? endpoints.error;
  if (error) return <Notice tone="warn">Cannot list the models of this run: {error.message}</Notice>;
  const affected = filterVersionsByRun(tracked.data ?? [], models.data?.items ?? []).map(({ name, version }) => {
    const id = `${name}:${version}`;
    const serving = endpoints.data?.items.filter(({ deployments }) => deployments.some(({ model }) => model === id)) ?? [];
    return serving.length > 0 ? `${id} (served by ${serving.map((endpoint) => endpoint.name).join(", ")})` : id;
  });
  return affected.length > 0 ? (
    <Notice tone="warn">Registered from this run: {escapeInvisible(affected.join(", "))}</Notice>
  ) : null;
}

/** The tags that users have set. A tracked run takes over those of its job when something is first logged to it. */
export function collectTags(run: AnyRun, tracked?: Schema<"TrackedRun">): TagMap {
  const logged = Object.entries(tracked?.tags ?? {});
  if (isJob(run) && logged.length === 0) return run.tags;
  return Object.fromEntries(logged.filter(([key]) => !key.startsWith("mlflow.") && key !== "tidegate.run"));
}

export function EditTags({ run, tags }: { run: AnyRun; tags: TagMap }) {
  return (
    <ActionButton
      label="Edit tags"
      needs={roleFor(run)}
      workspace={run.workspace}
      dialog={(close) => <TagsDialog run={run} tags={tags} onClose={close} />}
    />
  );
}

function TagsDialog({ run, tags, onClose }: { run: AnyRun; tags: TagMap; onClose: () => void }) {
  const [key, setKey] = useState("");
  const [value, setValue] = useState("");
  const [removed, setRemoved] = useState<string[]>([]);
  const save = async () => {
    if (key) await sendToMlflow("/runs/set-tag", { run_id: run.name, key, value }, run.workspace);
    for (const gone of removed.filter((name) => name !== key && name in tags)) {
      await sendToMlflow("/runs/delete-tag", { run_id: run.name, key: gone }, run.workspace);
    }
    return "Saved the tags";
  };
  return (
    <Confirmation
      title="Edit tags"
      label="Save"
      commands={[]}
      disabled={!key && removed.length === 0}
      run={save}
      onClose={onClose}
    >
      {Object.entries(tags)
        .filter(([name]) => !removed.includes(name))
        .map(([name, text]) => (
          <div key={name} class="row spread">
            <Tags tags={{ [name]: text }} />
            <button type="button" aria-label={`Remove ${escapeInvisible(name)}`} onClick={() => setRemoved([...removed, name])}>
              Remove
            </button>
          </div>
        ))}
      <div class="fields">
        <Field label="Key" required={!!value} value={key} onChange={setKey} suggestions={Object.keys(tags)} />
        <Field label="Value" value={value} onChange={setValue} />
      </div>
    </Confirmation>
  );
}
