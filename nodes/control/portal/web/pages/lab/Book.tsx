// The form that books GPUs. The server checks each draft, and says which runs it would stop.
import {
  ActionButton,
  Confirmation,
  command,
  Dialog,
  duration,
  Failure,
  Field,
  hasOtherWorkspaces,
  inFormWords,
  inWorkspace,
  keyInWorkspace,
  LOCAL_TIME,
  may,
  Notice,
  type Paged,
  plural,
  route,
  type Schema,
  Sentence,
  Show,
  send,
  useFields,
  useGet,
  usePreview,
  user,
  useWorkspaceList,
  Warnings,
  workspace,
} from "../../parts";
import { splitGpus } from "../run/changes";
import { type Gpu, HOUR, shortenModel } from "./machines";

export type BookingDraft = { gpus: Gpu[]; from: number; until: number };
type Pool = Schema<"PoolView">;
type Props = { draft?: BookingDraft; onClose: () => void };

const ZONE = LOCAL_TIME.resolvedOptions().timeZone;

const LABELS = {
  gpus: "GPUs",
  gpu_model: "GPUs",
  pool: "Pool",
  start: "From",
  end: "Until",
  reason: "Reason",
  team: "Team",
  users: "Users",
};

const readRules = (pool?: Pool) =>
  (pool?.tidegate as { personal_bookings?: { gpus: number; duration: number; ahead: number } } | undefined)?.personal_bookings;

/** Formats a moment as the value of a `datetime-local` input. */
const toLocalInput = (time: number) => new Date(time - new Date(time).getTimezoneOffset() * 60_000).toISOString().slice(0, 16);

export function BookButton() {
  return <ActionButton label="Book GPUs" look="primary" dialog={(close) => <Book onClose={close} />} />;
}

export function Book(props: Props) {
  const pools = useGet<Paged<Pool>>("/pools", { workspace: workspace.value }, { live: false });
  if (pools.error)
    return (
      <Dialog title="Book GPUs" onClose={props.onClose}>
        <Failure error={pools.error} />
      </Dialog>
    );
  return pools.data ? <BookingForm {...props} pools={pools.data.items} /> : null;
}

function fillForm(pools: Pool[], draft?: BookingDraft) {
  const pool =
    pools.find(({ name, workspace }) => name === draft?.gpus[0]?.pool && workspace === draft.gpus[0].workspace) ??
    pools.find(readRules) ??
    pools.find(({ gpus }) => gpus > 0) ??
    pools[0];
  const gpus = draft?.gpus.filter((gpu) => gpu.pool === pool?.name && gpu.workspace === pool.workspace) ?? [];
  const model = gpus.every((gpu) => gpu.model === gpus[0]?.model) && gpus[0]?.model;
  const from = draft?.from ?? Math.ceil(Date.now() / HOUR) * HOUR;
  return {
    name: "",
    pool: pool ? keyInWorkspace(pool) : "",
    gpus: `${model ? `${shortenModel(model)}:` : ""}${gpus.length || 1}`,
    start: toLocalInput(from),
    end: toLocalInput(draft?.until ?? from + 2 * HOUR),
    holder: may("operator", pool?.workspace) && !readRules(pool) ? "users" : "me",
    team: "",
    users: user.value?.name ?? "",
    reason: "",
  };
}

/** Returns a name from the user and the start, which no booking has. */
function suggestName(start: string, taken: string[]) {
  const stem = `${user.value?.name.replace(/[^a-z0-9]+/gi, "-")}-${start.slice(5).replace(/[-:]/g, "").replace("T", "-")}`;
  let name = stem;
  for (let number = 2; taken.includes(name); number++) name = `${stem}-${number}`;
  return name;
}

function BookingForm({ draft, onClose, pools }: Props & { pools: Pool[] }) {
  const [form, bind] = useFields(() => fillForm(pools, draft));
  const pool = pools.find((known) => keyInWorkspace(known) === form.pool);
  const where = pool?.workspace ?? workspace.value ?? "default";
  const bookings = useWorkspaceList<Schema<"BookingView">>("/bookings", {}, { live: false });
  const suggested = suggestName(form.start, bookings.data?.items.map(({ name }) => name) ?? []);
  const name = form.name.trim() || suggested;
  const { model, amount } = splitGpus(form.gpus);
  const gpusProblem = /^[1-9]\d{0,5}$/.test(amount) ? undefined : "Enter a whole number of GPUs, such as 2 or A100:2";
  const isAboutNow = Math.abs(Date.now() - Date.parse(form.start) - 150_000) < 150_000;
  const [start, end] = [isAboutNow ? "now" : form.start.replace("T", " "), form.end.replace("T", " ")];
  const users = form.users.split(/[\s,]+/).filter(Boolean);
  const [holder, holderOptions] =
    form.holder === "me"
      ? [{ personal: true }, ["--for-me"]]
      : form.holder === "team"
        ? [{ team: form.team }, ["--for-team", form.team]]
        : [{ users }, ["--for-users", users.join()]];
  const body: Schema<"BookingPut"> = {
    pool: pool?.name,
    gpus: Number(amount),
    gpu_model: model,
    start,
    end,
    time_zone: ZONE,
    reason: form.reason,
    ...holder,
  };
  const [path, scope] = [route`/bookings/${name}`, { workspace: where, time_zone: ZONE }];
  const preview = usePreview<Schema<"BookingApplied">>(
    gpusProblem || !bookings.data ? undefined : `${path}/dry-run`,
    body,
    scope,
  );
  const error = bookings.error ?? preview.error;
  const rules = readRules(pool);
  const options = [
    "--name",
    name,
    "--pool",
    pool?.name,
    "--gpus",
    form.gpus,
    ...holderOptions,
    "--at",
    start,
    "--until",
    end,
    "--time-zone",
    ZONE,
  ];
  return (
    <Confirmation
      title="Book GPUs"
      label="Book"
      onClose={onClose}
      labels={LABELS}
      disabled={!preview.data}
      commands={[command("booking", "apply", ...options, form.reason && "--reason", form.reason, ...inWorkspace(where))]}
      run={async () =>
        [`Booked ${name}`, ...((await send<Schema<"BookingApplied">>("PUT", path, body, scope)).warnings ?? [])].join("\n")
      }
    >
      <div class="fields">
        <Field label="GPUs" placeholder="2, or A100:2" required problem={gpusProblem} {...bind("gpus")} />
        <Field
          label="Pool"
          options={pools.map((known) => [
            keyInWorkspace(known),
            hasOtherWorkspaces([known]) ? `${known.name} of ${known.workspace}` : known.name,
          ])}
          {...bind("pool")}
        />
        <Field label="From" type="datetime-local" required {...bind("start")} />
        <Field label="Until" type="datetime-local" required {...bind("end")} />
        <Field label="Name" placeholder={suggested} {...bind("name")} />
        <Field label="Reason" {...bind("reason")} />
        {may("operator", where) && (
          <Field
            label="For"
            options={[
              ["me", "Me, within my limits"],
              ["team", "A team"],
              ["users", "Users"],
            ]}
            {...bind("holder")}
          />
        )}
        {form.holder === "team" && <Field label="Team" required {...bind("team")} />}
        {form.holder === "users" && <Field label="Users" required {...bind("users")} />}
      </div>
      {form.holder === "me" && rules && (
        <small>
          You may book {plural(rules.gpus, "GPU")} for {duration(rules.duration)}, up to {duration(rules.ahead)} ahead. A booking
          counts against your quota and budget.
        </small>
      )}
      {error ? (
        <Failure error={inFormWords(error, LABELS)} />
      ) : (
        !gpusProblem && <Show of={preview}>{(booking) => <BookingEffect booking={booking} />}</Show>
      )}
    </Confirmation>
  );
}

function BookingEffect({ booking }: { booking: Schema<"BookingApplied"> }) {
  const { name, effect, resources, holder, windows, stops = [] } = booking;
  const period = windows[0] && LOCAL_TIME.formatRange(new Date(windows[0].from), new Date(windows[0].until));
  const victims = stops.map((run) => `${run.name} (${run.owner})`).join(", ");
  return (
    <>
      {effect !== "created" && <Notice tone="warn">This replaces the booking {name}. To keep that, enter another name.</Notice>}
      <Notice tone={victims ? "warn" : effect === "created" ? "good" : "info"}>
        <Sentence
          text={`This keeps ${resources} for ${holder}, ${period}. The scheduler chooses which. ${victims ? `It may stop ${victims}.` : "It stops no run."}`}
        />
      </Notice>
      <Warnings texts={booking.warnings} />
    </>
  );
}
