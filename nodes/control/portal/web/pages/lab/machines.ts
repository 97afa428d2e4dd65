// Arranges the server's timeline of GPUs by machine. Every page that shows GPUs reads them through this module.
import type { Schema } from "../../frame/api";

export const HOUR = 3600_000;
/** A GPU that is free for less time than this between two holders does not count as becoming free. */
const HANDOVER = 60_000;
/** The load below which a GPU is idle, as for `on_idle_gpus`. */
const IDLE_PERCENT = 5;

/** `until` is infinite if the end is unknown. */
export type Span = Schema<"GpuSpan"> & { from: number; until: number };
export type Gpu = Schema<"GpuView"> & { spans: Span[] };
export type Machine = { node: string; name: string; gpus: Gpu[]; spans: Span[] };

export function groupByMachine({ gpus, spans }: Schema<"GpuTimeline">): Machine[] {
  const machines = new Map<string, Machine>();
  for (const gpu of gpus) {
    const machine = machines.get(gpu.node) ?? { node: gpu.node, name: gpu.machine ?? gpu.node, gpus: [], spans: [] };
    machine.gpus.push({ ...gpu, spans: [] });
    machines.set(gpu.node, machine);
  }
  const timed = spans.map((span) => ({
    ...span,
    from: Date.parse(span.starts_at),
    until: span.ends_at ? Date.parse(span.ends_at) : Infinity,
  }));
  for (const span of timed.sort((a, b) => a.from - b.from)) {
    const machine = machines.get(span.node);
    machine?.spans.push(span);
    for (const device of span.devices) machine?.gpus[device]?.spans.push(span);
  }
  const { compare } = new Intl.Collator("en", { numeric: true });
  return [...machines.values()].sort((a, b) => compare(a.name, b.name));
}

export const isBooking = (span: Span) => span.kind === "booked" || span.kind === "maintenance";
export const isInService = (gpu: Gpu) => gpu.state === "free" || gpu.state === "busy";
export const findBooking = (gpu: Gpu, now: number) =>
  gpu.spans.find((span) => isBooking(span) && span.from <= now && now < span.until);
export const findNextBooking = (gpu: Gpu, now: number) => gpu.spans.find((span) => isBooking(span) && span.from > now);
export const listOwners = (gpu: Gpu) => [...new Set(gpu.holders.map((holder) => holder.owner))].join(", ");
export const shortenModel = (model?: string | null) => model?.replace(/^(NVIDIA|AMD) (GeForce |Instinct )?/, "") ?? "GPU";

/** Returns when no run, expected run or booking holds the GPU any more. The result is infinite if that is unknown. */
export function findRelease(gpu: Gpu, now: number): number {
  // Of all outages, only a maintenance has a known end.
  const isInMaintenance = gpu.state === "unavailable" && findBooking(gpu, now)?.kind === "maintenance";
  if (!isInService(gpu) && !isInMaintenance) return Infinity;
  const holding = gpu.spans.filter((span) => span.kind !== "ended");
  return holding.reduce((end, span) => (span.from <= end + HANDOVER ? Math.max(end, span.until) : end), now);
}

/** Returns the seconds for which `run`, or else the first present run, has held the GPU without using it, if that was measured. */
export function measureIdleTime(gpu: Gpu, now: number, run?: string): number | undefined {
  const span = gpu.spans.find((span) => span.kind === "running" && (!run || span.name === run));
  return span?.mean_load_percent == null ? undefined : (Math.max(now - span.from, 0) / 1000) * (1 - span.mean_load_percent / 100);
}

export const isIdle = (gpu: Gpu) => gpu.holders.length > 0 && (gpu.load_percent ?? 100) < IDLE_PERCENT;

/** Splits ascending device numbers into adjacent ranges, each of which is drawn as one bar. */
export function splitAdjacent(devices: number[]): { first: number; size: number }[] {
  const ranges: { first: number; size: number }[] = [];
  for (const device of devices) {
    const last = ranges.at(-1);
    if (last && last.first + last.size === device) last.size++;
    else ranges.push({ first: device, size: 1 });
  }
  return ranges;
}
