// Machines as rows of tiles, one for each GPU, and the totals of free GPUs.
import { useMemo, useState } from "preact/hooks";
import {
  Action,
  Badge,
  bytes,
  command,
  count,
  Dialog,
  duration,
  escapeInvisible,
  Facts,
  Icon,
  inWorkspace,
  LOCAL_TIME,
  type Loaded,
  link,
  may,
  type Query,
  roughDuration,
  route,
  type Schema,
  Sentence,
  Stat,
  send,
  type Tone,
  useGet,
  workspace,
} from "../../parts";
import { capitalize, NodeLink, PoolLink, RunLinks, sum } from "../cluster/shared";
import {
  findBooking,
  findNextBooking,
  findRelease,
  type Gpu,
  groupByMachine,
  HOUR,
  isIdle,
  listOwners,
  type Machine,
  measureIdleTime,
  shortenModel,
} from "./machines";

/** With more GPUs, tiles shrink to squares. */
const MAX_LARGE_TILES = 64;

export const GPU_TONES: Record<Schema<"GpuState">, Tone> = {
  busy: "busy",
  free: "good",
  foreign: "warn",
  unhealthy: "bad",
  drained: "idle",
  unavailable: "idle",
};

export function useMachines(query: Query = {}): Loaded<{ machines: Machine[]; notes: string[] }> {
  // Always look a month ahead, so that all pages find the same time at which a GPU becomes free.
  const all = { workspace: workspace.value, past_hours: 0, future_hours: 768, ...query };
  const loaded = useGet<Schema<"GpuTimeline">>("/gpu-timeline", all, { live: 2, every: 10 });
  const data = useMemo(() => loaded.data && { machines: groupByMachine(loaded.data), notes: loaded.data.notes }, [loaded.data]);
  return { ...loaded, data };
}

export function formatRelease(at: number, now: number) {
  if (at === Infinity) return "unknown";
  return at <= now ? "now" : `in about ${roughDuration((at - now) / 1000)}`;
}

export function FreeGpus({ gpus }: { gpus: Gpu[] }) {
  const now = Date.now();
  return (
    <>
      {[...Map.groupBy(gpus, (gpu) => shortenModel(gpu.model))].map(([model, all]) => {
        const free = sum(all, (gpu) => gpu.free);
        const booked = sum(all, (gpu) => (findBooking(gpu, now) ? gpu.free : 0));
        const next = Math.min(...all.map((gpu) => findRelease(gpu, now)).filter((at) => at > now));
        // A long run cannot start on a free GPU that a booking needs soon.
        const bookedFrom = Math.min(...all.flatMap((gpu) => (gpu.free > 0 ? findNextBooking(gpu, now)?.from : undefined) ?? []));
        const notes = [
          booked > 0 && `${count(booked)} of them booked`,
          bookedFrom < now + 24 * HOUR && `a booking ${formatRelease(bookedFrom, now)}`,
          next < Infinity && `next ${formatRelease(next, now)}`,
        ];
        return (
          <Stat
            key={model}
            label={`Free ${escapeInvisible(model)}`}
            value={`${count(free)} of ${count(all.length)}`}
            note={notes.filter(Boolean).join(", ")}
            href={link("/gpus", { text: all[0]?.model && model })}
          />
        );
      })}
    </>
  );
}

export function Tiles({ machines }: { machines: Machine[] }) {
  const [chosen, choose] = useState<Gpu>();
  const current = chosen && machines.find(({ node }) => node === chosen.node)?.gpus[chosen.device];
  const isDense = sum(machines, ({ gpus }) => gpus.length) > MAX_LARGE_TILES;
  return (
    <>
      <div class={isDense ? "machines dense" : "machines"}>
        {machines.map(({ node, name, gpus }) => (
          <div key={node} class="machine">
            <p class="clip">
              <b>{escapeInvisible(name)}</b>{" "}
              <small>{escapeInvisible([...new Set(gpus.map((gpu) => shortenModel(gpu.model)))].join(", "))}</small>
            </p>
            <div class="tiles">
              {gpus.map((gpu) => (
                <Tile key={gpu.device} gpu={gpu} isDense={isDense} onClick={() => choose(gpu)} />
              ))}
            </div>
          </div>
        ))}
      </div>
      {current && <GpuDetails gpu={current} onClose={() => choose(undefined)} />}
    </>
  );
}

function Tile({ gpu, isDense, onClick }: { gpu: Gpu; isDense: boolean; onClick: () => void }) {
  const booking = findBooking(gpu, Date.now());
  // "Unavailable" does not fit the tile of a phone.
  const state = gpu.state === "unavailable" ? "Offline" : capitalize(gpu.state);
  const heading = escapeInvisible(gpu.state === "busy" ? listOwners(gpu) : gpu.state === "free" && booking ? "Booked" : state);
  const runs = gpu.holders.map(({ run }) => run).join(", ");
  const detail = escapeInvisible(runs || (booking ? booking.holder : (gpu.reason ?? "")));
  const load = isIdle(gpu) ? "idle" : gpu.state !== "free" && gpu.load_percent != null && `${gpu.load_percent}%`;
  const label = [
    `GPU ${gpu.device} of ${gpu.machine ?? gpu.node}: ${heading}`,
    detail,
    load,
    booking && `booking ${booking.name}`,
  ]
    .filter(Boolean)
    .join(", ");
  const tone = gpu.state === "busy" && isIdle(gpu) ? "wait" : GPU_TONES[gpu.state];
  return (
    <button
      type="button"
      class="tile"
      data-tone={tone}
      data-booked={!!booking}
      aria-label={isDense ? label : undefined}
      title={label}
      onClick={onClick}
    >
      {isDense ? (
        <Icon name={booking && gpu.state === "free" ? "calendar" : tone} />
      ) : (
        <>
          <span class="tile-head">
            {/* A button's name must contain its visible text, so these words only complete it. */}
            <span class="unseen">GPU </span>
            {gpu.device}
            <span class="unseen">{` of ${gpu.machine ?? gpu.node}: `}</span>
            {booking && <Icon name="calendar" />}
            <span>{load}</span>
          </span>
          <b class="clip">{heading}</b>
          <span class="clip">{detail}</span>
        </>
      )}
      <i style={{ width: `${gpu.load_percent ?? 0}%` }} />
    </button>
  );
}

export const listRuns = (gpu: Gpu) => gpu.holders.map(({ run, element }) => (element == null ? run : `${run}[${element}]`));

export function formatMemory({ memory_mib: used, total_memory_mib: total }: Gpu) {
  return [used, total].flatMap((mib) => (mib == null ? [] : bytes(mib * 2 ** 20))).join(" of ");
}

function GpuDetails({ gpu, onClose }: { gpu: Gpu; onClose: () => void }) {
  const now = Date.now();
  const idle = measureIdleTime(gpu, now);
  const next = gpu.spans.find((span) => span.kind !== "running" && span.from > now);
  return (
    <Dialog title={`GPU ${gpu.device} of ${gpu.machine ?? gpu.node}`} onClose={onClose}>
      <Facts
        items={[
          [
            "State",
            <Badge key="state" tone={GPU_TONES[gpu.state]}>
              {capitalize(gpu.state)}
            </Badge>,
          ],
          ["Reason", gpu.reason && <Sentence text={gpu.reason} />],
          ["Run", gpu.holders.length > 0 && <RunLinks names={listRuns(gpu)} workspace={gpu.workspace} />],
          ["User", listOwners(gpu)],
          ["Next", next && `${next.name} (${next.holder}), ${next.kind} from ${LOCAL_TIME.format(next.from)}`],
          ["Free", formatRelease(findRelease(gpu, now), now)],
          ["Load", gpu.load_percent != null && `${gpu.load_percent}%`],
          ["Idle time", idle !== undefined && duration(idle)],
          ["Memory", formatMemory(gpu)],
          ["Model", gpu.model],
          ["Machine", <NodeLink key="node" name={gpu.node} label={gpu.machine} />],
          ["Pool", <PoolLink key="pool" name={gpu.pool} workspace={gpu.workspace} />],
        ]}
      />
      {may("operator", gpu.workspace) && (
        <div class="row end">
          <DrainGpu gpu={gpu} />
        </div>
      )}
    </Dialog>
  );
}

export function DrainGpu({ gpu }: { gpu: Gpu }) {
  const verb = gpu.is_drained ? "resume" : "drain";
  const device = String(gpu.device);
  const path = route`/nodes/${gpu.node}/gpus/${device}/${verb}`;
  return (
    <Action
      label={`${capitalize(verb)} GPU ${device}`}
      title={`${capitalize(verb)} GPU ${device} of ${gpu.machine ?? gpu.node}`}
      needs="operator"
      workspace={gpu.workspace}
      commands={[command("node", verb, gpu.node, "--gpu", device, ...inWorkspace(gpu.workspace))]}
      run={() => send("POST", path, gpu.is_drained ? undefined : {}, { workspace: gpu.workspace })}
    >
      <p>
        {gpu.is_drained
          ? "Runs may start on it again, unless it is unhealthy."
          : "No new run gets this GPU. A run that has it continues, and the other GPUs stay in service."}
      </p>
    </Action>
  );
}
