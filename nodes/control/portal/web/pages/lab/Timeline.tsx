// The timeline of GPUs. Facts are solid and estimates are hatched or dashed. Only the machines in view are drawn.
import { useState } from "preact/hooks";
import { clock, colour, escapeInvisible, LOCAL_TIME, link, plural, RunLink } from "../../parts";
import type { BookingDraft } from "./Book";
import { HOUR, isBooking, isInService, type Machine, type Span, splitAdjacent } from "./machines";

const ROW = 20;
const MACHINE_GAP = 8;
/** The maximum height of the scrolling area, in pixels. */
const VIEW = 640;
const MIN_DRAG = 6;
/** Users get no violet or grey, because those colours mean a booking and an outage. */
const USER_PAINTS = [0, 1, 3, 4, 6, 5, 8, 9];
const VERBS = { ended: "ran", running: "runs", expected: "is expected to run", booked: "is booked", maintenance: "is planned" };

export type TimeRange = { title: string; pastHours: number; futureHours: number; tickHours: number };
type Point = { x: number; y: number; time: number };
type Scale = (from: number, until: number) => { left: string; width: string };

function describe({ name, holder, kind, from, until, devices }: Span) {
  const period =
    until < Infinity ? LOCAL_TIME.formatRange(from, Math.max(from, until)) : `from ${LOCAL_TIME.format(from)}, with no known end`;
  const estimate = kind === "running" && until < Infinity ? " (estimated end)" : "";
  return escapeInvisible(`${name} (${holder}) ${VERBS[kind]} on ${plural(devices.length, "GPU")}, ${period}${estimate}`);
}

function listTicks(start: number, end: number, hours: number): Date[] {
  const first = new Date(start);
  // Count in local hours, so that ticks stay at midnight across a daylight saving change.
  const ticks = Array.from(
    { length: Math.ceil(((end - start) / HOUR + 24) / hours) + 1 },
    (_, at) => new Date(first.getFullYear(), first.getMonth(), first.getDate(), at * hours),
  );
  return ticks.filter((tick) => +tick > start && +tick < end);
}

const formatTick = (tick: Date) =>
  tick.getHours() ? `${tick.getHours()}:00` : `${tick.toLocaleDateString("en-US", { weekday: "short" })} ${tick.getDate()}`;

export function Timeline({
  machines,
  range,
  onBook,
}: {
  machines: Machine[];
  range: TimeRange;
  onBook?: (draft: BookingDraft) => void;
}) {
  const [scrolled, setScrolled] = useState(0);
  const [drag, setDrag] = useState<[Point, Point]>();
  const [chosen, choose] = useState<{ span: Span; workspace?: string }>();
  const now = Math.max(clock.value, Date.now());
  const [start, end] = [now - range.pastHours * HOUR, now + range.futureHours * HOUR];
  const toPercent = (time: number) => Math.min(Math.max((time - start) / (end - start), 0), 1) * 100;
  const scale: Scale = (from, until) => ({ left: `${toPercent(from)}%`, width: `${toPercent(until) - toPercent(from)}%` });
  const ticks = listTicks(start, end, range.tickHours);
  const holders = [
    ...new Set(machines.flatMap(({ spans }) => spans.flatMap((span) => (isBooking(span) ? [] : span.holder)))),
  ].sort();
  let height = 0;
  const blocks = machines.map((machine) => {
    const top = height;
    height += machine.gpus.length * ROW + MACHINE_GAP;
    return { machine, top, bottom: height };
  });

  const locate = (event: PointerEvent): Point => {
    const box = (event.currentTarget as Element).getBoundingClientRect();
    const step = range.tickHours < 24 ? HOUR / 4 : HOUR;
    const time = start + Math.min((event.clientX - box.left) / box.width, 1) * (end - start);
    return { x: event.clientX, y: event.clientY - box.top, time: Math.max(Math.round(time / step) * step, now) };
  };
  const select = ([a, b]: [Point, Point]) => {
    const rows = blocks
      .flatMap(({ machine, top }) => machine.gpus.map((gpu) => ({ gpu, top: top + gpu.device * ROW })))
      .filter(({ top }) => top + ROW > Math.min(a.y, b.y) && top <= Math.max(a.y, b.y));
    const [from, until] = [Math.min(a.time, b.time), Math.max(a.time, b.time)];
    if (!rows[0] || until <= Math.max(from, now) || Math.abs(a.x - b.x) < MIN_DRAG) return undefined;
    const style = { ...scale(from, until), top: `${rows[0].top}px`, height: `${(rows.at(-1)?.top ?? 0) + ROW - rows[0].top}px` };
    return { gpus: rows.map(({ gpu }) => gpu), from, until, style };
  };
  const selection = drag && select(drag);
  return (
    <>
      {/* biome-ignore lint/a11y/useSemanticElements: it scrolls, so the keyboard must reach it, and it is no set of fields */}
      <div
        class="gantt"
        style={{ maxHeight: `min(${VIEW}px, 80vh)` }}
        tabIndex={0}
        role="group"
        aria-label="Timeline of GPUs"
        onScroll={(event) => setScrolled(event.currentTarget.scrollTop)}
      >
        <div class="gantt-axis" aria-hidden="true">
          {ticks.map(
            (tick) =>
              toPercent(+tick) < 96 && (
                <span key={+tick} style={{ left: `${toPercent(+tick)}%` }}>
                  {formatTick(tick)}
                </span>
              ),
          )}
        </div>
        <div
          class="gantt-plot"
          style={{ height: `${height}px`, cursor: onBook && "crosshair" }}
          onPointerDown={(event) => {
            if (!onBook || event.button) return;
            event.currentTarget.setPointerCapture(event.pointerId);
            setDrag([locate(event), locate(event)]);
          }}
          onPointerMove={(event) => drag && setDrag([drag[0], locate(event)])}
          onPointerCancel={() => setDrag(undefined)}
          onPointerUp={(event) => {
            const draft = drag && select([drag[0], locate(event)]);
            setDrag(undefined);
            if (draft) onBook?.(draft);
          }}
        >
          {blocks
            .filter(({ top, bottom }) => bottom > scrolled - VIEW / 2 && top < scrolled + VIEW * 1.5)
            .map(({ machine, top }) => (
              <div key={machine.node} class="gantt-machine" style={{ top: `${top}px`, height: `${machine.gpus.length * ROW}px` }}>
                <b class="clip" title={machine.name}>
                  {escapeInvisible(machine.name)}
                </b>
                {machine.gpus.map((gpu) => (
                  <div key={gpu.device} class="gantt-row">
                    <small>{gpu.device}</small>
                    {!isInService(gpu) && (
                      <span class="bar outage" style={scale(now, end)}>
                        <span>{gpu.state}</span>
                      </span>
                    )}
                  </div>
                ))}
                {machine.spans
                  .filter((span) => span.until > start && span.from < end)
                  .map((span, at) => (
                    <Bars
                      key={at}
                      span={span}
                      machine={machine}
                      scale={scale}
                      paint={holders.indexOf(span.holder)}
                      elapsed={(now - Math.max(span.from, start)) / (Math.min(span.until, end) - Math.max(span.from, start))}
                      onPoint={() => choose({ span, workspace: machine.gpus[0]?.workspace })}
                    />
                  ))}
              </div>
            ))}
          {ticks.map((tick) => (
            <i key={+tick} class="gantt-line" style={{ left: `${toPercent(+tick)}%` }} />
          ))}
          <i class="gantt-line now" style={{ left: `${toPercent(now)}%` }} />
          {selection && <i class="gantt-selection" style={selection.style} />}
        </div>
      </div>
      <div class="legend">
        <span>
          <i class="bar ended" />
          Ran or runs
        </span>
        <span>
          <i class="bar running" />
          Estimated rest
        </span>
        <span>
          <i class="bar expected" />
          Queued, estimated
        </span>
        <span>
          <i class="bar booked" />
          Booked
        </span>
        <span>
          <i class="bar outage" />
          Out of service
        </span>
      </div>
      <p class="muted" aria-live="polite">
        {selection ? (
          `${plural(selection.gpus.length, "GPU")}, ${LOCAL_TIME.formatRange(selection.from, selection.until)}`
        ) : chosen ? (
          <>
            {describe(chosen.span)}.{" "}
            {isBooking(chosen.span) ? (
              <a href={link("/bookings", { workspace: chosen.workspace })}>View or delete the booking</a>
            ) : (
              <RunLink name={chosen.span.name} workspace={chosen.workspace}>
                Open the run
              </RunLink>
            )}
          </>
        ) : (
          `Select a bar for its details.${onBook ? " Drag across GPUs and hours to book them." : ""}`
        )}
      </p>
    </>
  );
}

type BarsProps = { span: Span; machine: Machine; scale: Scale; paint: number; elapsed: number; onPoint: () => void };

function Bars({ span, machine, scale, paint, elapsed, onPoint }: BarsProps) {
  const text = describe(span);
  // The label takes the longer part of the bar, so that the line of the present does not cross it.
  const labelStart = elapsed > 0 && elapsed < 0.5 ? elapsed : 0;
  return (
    <>
      {splitAdjacent(span.devices).map(({ first, size }) => {
        // Runs that share a GPU divide its row.
        const sharing =
          size === 1 && span.kind === "running"
            ? (machine.gpus[first]?.spans.filter(({ kind }) => kind === "running") ?? [])
            : [span];
        const height = (size * ROW) / sharing.length;
        const style = {
          ...scale(span.from, span.until),
          top: `${first * ROW + sharing.indexOf(span) * height}px`,
          height: `${height - 1}px`,
          "--elapsed": `${elapsed * 100}%`,
          ...(!isBooking(span) && { "--paint": colour(USER_PAINTS[paint] ?? paint + 2) }),
        };
        return (
          <span
            key={first}
            class={`bar ${span.kind}`}
            data-open={span.until === Infinity}
            style={style}
            role="img"
            aria-label={text}
            title={text}
            onPointerDown={onPoint}
          >
            {height >= ROW && (
              <span style={{ marginLeft: `${labelStart * 100}%` }}>
                <b>{escapeInvisible(span.name)}</b> {escapeInvisible(span.holder)}
              </span>
            )}
          </span>
        );
      })}
    </>
  );
}
