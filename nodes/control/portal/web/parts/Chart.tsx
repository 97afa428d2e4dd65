// An SVG chart of lines or stacked bars. A table below it has the same data, for screen reader users.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { colour, Swatch } from "./badges";
import { type Axis, clamp, DAY_MS, extent, horizontalAxis, type Interval, logAxis, valueAxis, xText } from "./chart/axis";
import { findNearest, formatPath, type Point, type Series, splitSegments } from "./chart/series";
import { distinguish, escapeInvisible } from "./format";
import { Table } from "./Table";

export { extent, type Interval, logAxis, valueAxis } from "./chart/axis";
export { type Point, type Series, smoothPoints } from "./chart/series";

type ChartProps = {
  label: string;
  series: Series[];
  /** What x is: milliseconds since 1970 as `time` or `day`, milliseconds as `elapsed`, or a number with this name. */
  x?: string;
  format?: (y: number) => string;
  /** `area` is a line that is filled down to zero. */
  kind?: "line" | "area" | "bars";
  log?: boolean;
  height?: number;
  /** The part of x that is shown; all if absent. */
  range?: Interval;
  /** Gets the range that was dragged over, or none after a double click. */
  onZoom?: (range?: Interval) => void;
  /** If set, the vertical axis fits only the smoothed lines, and the bands of raw values are clipped. */
  isSmoothed?: boolean;
};

/** The rectangle in which the series are drawn, in pixels, with its axes. */
type Plot = {
  left: number;
  width: number;
  bottom: number;
  xAxis: Axis;
  yAxis: Axis;
  barWidth: number;
  px: (x: number) => number;
  py: (y: number) => number;
};

const TOP = 8;
const DASHES = [undefined, "6 4", "1 4", "9 4 1 4"];
/** The most series in a legend or a tooltip. */
const MAX_NAMED = 12;
/** A drag of fewer pixels counts as a click. */
const MIN_DRAG = 6;

export function useWidth() {
  const ref = useRef<HTMLDivElement>(null);
  const [width, setWidth] = useState(0);
  useLayoutEffect(() => {
    const observer = new ResizeObserver(() => requestAnimationFrame(() => setWidth(ref.current?.clientWidth ?? 0)));
    if (ref.current) observer.observe(ref.current);
    setWidth(ref.current?.clientWidth ?? 0);
    return () => observer.disconnect();
  }, []);
  return [ref, width] as const;
}

const allX = (series: Series[]) => [...new Set(series.flatMap(({ points }) => points.map(([x]) => x)))].sort((a, b) => a - b);
const valueAt = ({ points }: Series, x: number) => points.find((point) => point[0] === x)?.[1];
const stackedAt = (series: Series[], x: number) => series.reduce((sum, one) => sum + (valueAt(one, x) ?? 0), 0);

function layOutPlot(chart: ChartProps, outerWidth: number, outerHeight: number): Plot {
  const { series, x: unit = "time", kind = "line" } = chart;
  const xs = allX(series);
  const valuesOf = ({ points, spread = [] }: Series) =>
    [...points, ...(chart.isSmoothed ? [] : spread)].flatMap(([, ...values]) => values);
  const ys = kind === "bars" ? xs.map((x) => stackedAt(series, x)) : series.flatMap(valuesOf);
  const yAxis = (chart.log ? logAxis : valueAxis)(kind === "line" ? ys : [0, ...ys], chart.format);

  const left = 14 + 6.5 * extent(yAxis.ticks.map(({ text }) => text.length))[1];
  const width = Math.max(1, outerWidth - left - 16);
  const bottom = outerHeight - 24;
  const loneGap = unit === "day" ? DAY_MS : unit === "time" ? 120_000 : 2;
  const gap = xs.length > 1 ? extent(xs.slice(1).map((x, index) => x - (xs[index] ?? 0)))[0] : loneGap;
  const padding = kind === "bars" || xs.length < 2 ? gap / 2 : 0;
  const range = chart.range ?? [extent(xs)[0] - padding, extent(xs)[1] + padding];
  const xAxis = horizontalAxis(range, unit, width, xs.every(Number.isInteger));
  return {
    left,
    width,
    bottom,
    xAxis,
    yAxis,
    barWidth: clamp((0.7 * width * gap) / (range[1] - range[0]), [1, 48]),
    px: (x) => left + xAxis.place(x) * width,
    py: (y) => bottom - yAxis.place(y) * (bottom - TOP),
  };
}

export function Chart(props: ChartProps) {
  const { label, kind, height = 200 } = props;
  const [box, width] = useWidth();
  const [isTable, setTable] = useState(false);
  const [highlighted, highlight] = useState<string>();
  const series = props.series.map((one, index) => ({ ...one, paint: one.paint ?? index }));
  const plot = layOutPlot(props, width, height);
  const isDimmed = (one: Series) => one.name !== highlighted && series.some(({ name }) => name === highlighted);
  // An inner SVG clips the series to the axes, with a margin for dots on the edge.
  const clip = { x: plot.left - 4, y: TOP - 4, width: plot.width + 8, height: plot.bottom - TOP + 8 };
  return (
    <div class="chart" ref={box}>
      <svg role="img" aria-label={label} height={height}>
        {width > 0 && (
          <>
            <Axes plot={plot} outerWidth={width} />
            <svg {...clip} viewBox={`${clip.x} ${clip.y} ${clip.width} ${clip.height}`} aria-hidden="true">
              {series.map((one) => !isDimmed(one) && drawSpread(plot, one))}
              {drawMarkers(plot, series)}
              {kind === "bars"
                ? series.map((one, index) => drawBars(plot, one, series.slice(0, index)))
                : series.toReversed().map((one) => (
                    <g key={one.name} opacity={isDimmed(one) ? 0.15 : 1}>
                      {drawLine(plot, one, kind === "area")}
                    </g>
                  ))}
            </svg>
          </>
        )}
      </svg>
      <Pointer {...props} series={series} plot={plot} />
      <div class="legend">
        {series.length > 1 &&
          series.slice(0, MAX_NAMED).map((one) => (
            <span key={one.name} onPointerEnter={() => highlight(one.name)} onPointerLeave={() => highlight(undefined)}>
              <SeriesName series={one} />
            </span>
          ))}
        {series.length > MAX_NAMED && <span>and {series.length - MAX_NAMED} more</span>}
        <button
          type="button"
          class="plain"
          aria-expanded={isTable}
          aria-label={`Table of ${label}`}
          onClick={() => setTable(!isTable)}
        >
          Table
        </button>
      </div>
      {isTable && <Numbers {...props} />}
    </div>
  );
}

function Axes({ plot, outerWidth }: { plot: Plot; outerWidth: number }) {
  return (
    <>
      {plot.yAxis.ticks.map(({ value, text }) => (
        <g key={value}>
          <path class="grid" d={`M${plot.left} ${Math.round(plot.py(value)) + 0.5}H${outerWidth}`} />
          <text x={plot.left - 8} y={plot.py(value) + 4} text-anchor="end">
            {text}
          </text>
        </g>
      ))}
      {plot.xAxis.ticks.map(({ value, text }) => {
        const halfText = text.length * 3.3;
        return (
          <text
            key={value}
            x={clamp(plot.px(value), [halfText, outerWidth - halfText])}
            y={plot.bottom + 18}
            text-anchor="middle"
          >
            {text}
          </text>
        );
      })}
    </>
  );
}

function drawLine({ px, py }: Plot, { points, paint = 0, dash = 0 }: Series, isFilled: boolean) {
  const parts = splitSegments(points.map(([x, y]): Point => [px(x), py(y)]));
  const filled = (part: Point[]) => `${formatPath(part)}V${py(0)}H${part[0]?.[0]}z`;
  return (
    <g style={{ color: colour(paint) }}>
      {isFilled && <path class="area" d={parts.map(filled).join("")} />}
      <path
        class={parts.some((part) => part.length > 1) ? "line" : "line dot"}
        stroke-dasharray={DASHES[dash % DASHES.length]}
        d={parts.map(formatPath).join("")}
      />
    </g>
  );
}

function drawSpread({ px, py, yAxis }: Plot, { spread, paint = 0 }: Series) {
  if (!spread) return null;
  const inside = (y: number) => py(clamp(y, yAxis.range));
  const parts = splitSegments(spread.map(([x, low, high]): [number, number, number] => [px(x), inside(low), inside(high)]));
  const outlines = parts.map((part) =>
    formatPath([...part.map(([x, low]): Point => [x, low]), ...part.map(([x, , high]): Point => [x, high]).reverse()]),
  );
  return <path class="band" style={{ color: colour(paint) }} d={outlines.join("")} />;
}

function drawBars({ px, py, barWidth }: Plot, { points, paint = 0 }: Series, below: Series[]) {
  const bar = ([x, y]: Point) =>
    `M${px(x) - barWidth / 2} ${py(stackedAt(below, x))}v${py(y) - py(0)}h${barWidth}v${py(0) - py(y)}z`;
  return <path d={points.map(bar).join("")} style={{ fill: colour(paint) }} />;
}

/** A marker's label is omitted if it would overlap the previous label. */
function drawMarkers(plot: Plot, series: Series[]) {
  const markers = series.flatMap(({ markers = [], paint = 0 }) =>
    markers.map(({ x, text }) => ({ left: plot.px(x), text, paint })),
  );
  const right = plot.left + plot.width;
  let freeFrom = 0;
  return markers
    .filter(({ left }) => left >= plot.left && left <= right)
    .sort((a, b) => a.left - b.left)
    .map(({ left, text, paint }) => {
      const labelWidth = text.length * 6 + 4;
      const start = left + labelWidth > right ? left - labelWidth : left + 4;
      const isLabelled = start >= freeFrom;
      if (isLabelled) freeFrom = start + labelWidth;
      return (
        <g key={`${paint} ${left}`}>
          <path class="cursor" style={{ stroke: colour(paint) }} d={`M${left} ${TOP}V${plot.bottom}`} />
          <text x={start} y={TOP + 12}>
            {isLabelled && text}
          </text>
        </g>
      );
    });
}

export function SeriesName({ series: { name, paint = 0, dash }, value }: { series: Series; value?: string }) {
  return (
    <span class="series-name">
      {dash === undefined ? (
        <Swatch paint={paint} />
      ) : (
        <svg width="24" height="10" aria-hidden="true" style={{ stroke: colour(paint) }}>
          <path d="M1 5h17" stroke-dasharray={DASHES[dash % DASHES.length]} />
        </svg>
      )}
      <span class="clip">{escapeInvisible(name)}</span> {value && <b>{value}</b>}
    </span>
  );
}

/** A separate overlay for the tooltip and zooming, so that moving the pointer does not draw the series again. */
function Pointer({ plot, ...chart }: ChartProps & { plot: Plot }) {
  const [pointer, setPointer] = useState<Point>();
  const dragStart = useRef<number | undefined>(undefined);
  const [low, high] = plot.xAxis.range;
  const xAt = (pixel: number) => low + ((pixel - plot.left) / plot.width) * (high - low);
  const follow = (event: PointerEvent) => {
    const box = (event.currentTarget as Element).getBoundingClientRect();
    const pixel = clamp(event.clientX - box.left, [plot.left, plot.left + plot.width]);
    setPointer([pixel, event.clientY - box.top]);
    return pixel;
  };
  const draggedTo = (pixel: number) => {
    const start = dragStart.current ?? pixel;
    return Math.abs(pixel - start) >= MIN_DRAG ? extent([start, pixel]) : undefined;
  };
  const press = (event: PointerEvent) => {
    const pixel = follow(event);
    if (!chart.onZoom || event.button !== 0) return;
    dragStart.current = pixel;
    (event.currentTarget as Element).setPointerCapture(event.pointerId);
  };
  const release = (event: PointerEvent) => {
    const pixels = draggedTo(follow(event));
    dragStart.current = undefined;
    if (pixels) chart.onZoom?.([xAt(pixels[0]), xAt(pixels[1])]);
  };
  const leave = () => {
    dragStart.current = undefined;
    setPointer(undefined);
  };
  const dragged = pointer && draggedTo(pointer[0]);
  return (
    <div
      class={chart.onZoom ? "pointer zooms" : "pointer"}
      aria-hidden="true"
      style={{ height: `${plot.bottom}px` }}
      onPointerDown={press}
      onPointerMove={follow}
      onPointerUp={release}
      onPointerLeave={leave}
      onDblClick={() => chart.onZoom?.(undefined)}
    >
      {dragged && <i class="dragged" style={{ left: `${dragged[0]}px`, width: `${dragged[1] - dragged[0]}px` }} />}
      {pointer && !dragged && <Tooltip chart={chart} plot={plot} wantedX={xAt(pointer[0])} pointerY={pointer[1]} />}
    </div>
  );
}

function Tooltip({ chart, plot, wantedX, pointerY }: { chart: ChartProps; plot: Plot; wantedX: number; pointerY: number }) {
  const { x: unit = "time" } = chart;
  const shown = chart.series.flatMap(({ points }) => points).filter(([x]) => x === clamp(x, plot.xAxis.range));
  const x = findNearest(shown, wantedX)?.[0];
  if (x === undefined) return null;
  // Series may have different steps, so each contributes its own nearest point, unless it does not extend to this
  // position.
  const rows = chart.series.flatMap((series) => {
    const point = findNearest(series.points, x);
    const reach = extent(series.points.map(([at]) => at));
    const isHere = chart.kind === "bars" ? point?.[0] === x : x === clamp(x, reach);
    return point && isHere ? [{ series, point, distance: Math.abs(plot.py(point[1]) - pointerY) }] : [];
  });
  const closest = rows.toSorted((a, b) => a.distance - b.distance).slice(0, MAX_NAMED);
  const format = chart.format ?? distinguish(closest.map(({ point }) => point[1]));
  const left = plot.px(x);
  const side = left > plot.left + plot.width / 2 ? { "--right": `calc(100% - ${left - 12}px)` } : { "--left": `${left + 12}px` };
  return (
    <>
      <i class="rule" style={{ left: `${left}px` }} />
      <div class="tip" style={side}>
        <small>
          {unit === "time" || unit === "day" ? xText(x, unit) : `${unit} ${xText(x, unit)}`}
          {chart.isSmoothed && ", smoothed"}
        </small>
        {closest
          .sort((a, b) => b.point[1] - a.point[1])
          .map(({ series, point }) => {
            const elsewhere = Math.abs(plot.px(point[0]) - left) > 3 ? ` at ${xText(point[0], unit)}` : "";
            return <SeriesName key={series.name} series={series} value={format(point[1]) + elsewhere} />;
          })}
      </div>
    </>
  );
}

function Numbers({ label, series, x: unit = "time", format }: ChartProps) {
  const values = series.map(({ points }) => new Map(points.map(([x, y]) => [x, y])));
  const formats = new Map(allX(series).map((x) => [x, format ?? distinguish(values.flatMap((own) => own.get(x) ?? []))]));
  const columns = series.map(({ name }, at) => {
    const cell = (x: number) => {
      const y = values[at]?.get(x);
      return y === undefined ? undefined : formats.get(x)?.(y);
    };
    return { title: name, kind: "number" as const, cell };
  });
  return (
    <Table
      label={label}
      rows={allX(series)}
      rowKey={(x) => x}
      columns={[{ title: unit, cell: (x) => xText(x, unit) }, ...columns]}
    />
  );
}
