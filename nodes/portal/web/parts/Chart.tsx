// Lines or stacked bars, as SVG. The same numbers are a table below, for those who do not see the picture.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { figure, visible } from "./format";
import { colour, type Paint, Swatch } from "./marks";
import { Table } from "./Table";

/** Points are in the order of x. One that is not finite leaves a gap. */
export type Series = { name: string; points: [x: number, y: number][]; paint?: Paint };

type ChartProps = {
  label: string;
  series: Series[];
  /** What x is: milliseconds since 1970 as `time` or `day`, or a number with this name. */
  x?: string;
  format?: (y: number) => string;
  /** `area` is a line that is filled down to zero. */
  kind?: "line" | "area" | "bars";
  log?: boolean;
  height?: number;
};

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

export function extent(values: number[]): [number, number] {
  const finite = values.filter(Number.isFinite);
  return finite.length ? [finite.reduce((a, b) => Math.min(a, b)), finite.reduce((a, b) => Math.max(a, b))] : [0, 1];
}

/** Round numbers from at most `low` to at least `high`. */
function ticks(low: number, high: number, wanted: number, least = 0): number[] {
  const rough = (high - low) / wanted;
  const power = 10 ** Math.floor(Math.log10(rough));
  const step = Math.max(least, power * ([1, 2, 5].find((factor) => factor * power >= rough) ?? 10));
  const first = Math.floor(low / step);
  return Array.from({ length: Math.ceil(high / step) - first + 1 }, (_, at) => (first + at) * step);
}

function timeTicks(low: number, high: number, wanted: number, inDays: boolean): number[] {
  const steps = [1, 5, 15, 30, 60, 120, 300, 900, 1800, 3600, 7200, 10800, 21600, 43200].filter(() => !inDays);
  const rough = (high - low) / wanted / 1000;
  const step = 1000 * (steps.find((seconds) => seconds >= rough) ?? 86400 * Math.ceil(rough / 86400));
  const shift = inDays ? 0 : new Date(low).getTimezoneOffset() * 60000;
  const first = Math.ceil((low - shift) / step) * step + shift;
  return Array.from({ length: Math.floor((high - first) / step) + 1 }, (_, at) => first + at * step);
}

function xText(x: number, kind: string, span: number, isExact = false): string {
  const date = new Date(x);
  const day = date.toLocaleDateString("en-US", { month: "short", day: "numeric", timeZone: kind === "day" ? "UTC" : undefined });
  if (kind !== "time") return kind === "day" ? day : figure(x);
  const time = date.toTimeString().slice(0, span < 600_000 ? 8 : 5);
  return isExact ? `${day}, ${time}` : span > 3 * 86400_000 ? day : time;
}

export function Chart({ label, series, x = "time", format = figure, kind = "line", log = false, height = 200 }: ChartProps) {
  const [box, width] = useWidth();
  const [pointer, setPointer] = useState<number>();
  const [isTable, setTable] = useState(false);
  const xs = [...new Set(series.flatMap(({ points }) => points.map(([at]) => at)))].sort((a, b) => a - b);
  const values = series.map(({ points }) => new Map(points));
  const below = (index: number, at: number) => values.slice(0, index).reduce((sum, value) => sum + (value.get(at) ?? 0), 0);
  const scaled = (y: number) => (log ? Math.log10(y) : y);
  const ys =
    kind === "bars" ? xs.map((at) => below(series.length, at)) : series.flatMap(({ points }) => points.map(([, y]) => scaled(y)));
  const [least, most] = extent(kind === "line" ? ys : [0, ...ys]);
  const margin = most - least > Math.abs(most) * 1e-9 ? 0 : Math.abs(most) / 10 || 1;
  const yTicks = ticks(least - (kind === "line" ? margin : 0), most + margin, 5, !log && ys.every(Number.isInteger) ? 1 : 0);
  const yText = (y: number) => format(log ? 10 ** y : y);
  const [y0, y1] = extent(yTicks);
  const gap = xs.length > 1 ? extent(xs.slice(1).map((at, index) => at - (xs[index] ?? 0)))[0] : x === "day" ? 86400_000 : 2;
  const pad = kind === "bars" || xs.length < 2 ? gap / 2 : 0;
  const [x0, x1] = [extent(xs)[0] - pad, extent(xs)[1] + pad];
  const left = 12 + 6.5 * extent(yTicks.map((y) => yText(y).length))[1];
  const px = (at: number) => left + ((at - x0) / (x1 - x0)) * (width - left - 20);
  const py = (y: number) => 8 + ((y1 - y) / (y1 - y0)) * (height - 32);
  const wanted = Math.max(2, width / 110);
  const xTicks =
    x === "time" || x === "day"
      ? timeTicks(x0, x1, wanted, x === "day")
      : ticks(x0, x1, wanted, xs.every(Number.isInteger) ? 1 : 0);
  const near =
    pointer === undefined || !xs.length
      ? undefined
      : xs.reduce((a, b) => (Math.abs(px(b) - pointer) < Math.abs(px(a) - pointer) ? b : a));
  const bar = Math.max(1, Math.min(48, (px(gap) - px(0)) * 0.7));
  const draw = ({ points, paint }: Series, index: number) => {
    const color = colour(paint ?? index);
    if (kind === "bars") {
      const d = points.map(([at, y]) => `M${px(at) - bar / 2} ${py(below(index, at))}v${py(y) - py(0)}h${bar}v${py(0) - py(y)}z`);
      return <path d={d.join("")} style={{ fill: color }} />;
    }
    const isDrawn = (at: number) => Number.isFinite(scaled(points[at]?.[1] ?? Number.NaN));
    const d = points
      .map(([at, y], n) => (isDrawn(n) ? `${isDrawn(n - 1) ? "L" : "M"}${px(at).toFixed(1)} ${py(scaled(y)).toFixed(1)}h0` : ""))
      .join("");
    return (
      <g style={{ color }}>
        {kind === "area" && d && <path class="area" d={`${d}V${py(0)}H${px(points[0]?.[0] ?? 0)}z`} />}
        <path class={points.length > 1 ? "line" : "line dot"} d={d} />
      </g>
    );
  };
  // Thinned series have different steps, so each tells its own nearest point.
  const told = ({ points }: Series, at: number) => {
    const [first, last] = [points[0], points.at(-1)];
    if (!first || !last || at < first[0] || at > last[0]) return undefined;
    const [found, y] = points.reduce((a, b) => (Math.abs(b[0] - at) < Math.abs(a[0] - at) ? b : a));
    return kind === "bars" && found !== at ? undefined : format(y);
  };
  const legend = (at?: number) =>
    series.map((one, index) => (
      <span key={one.name}>
        <Swatch paint={one.paint ?? index} />
        <span class="clip">{visible(one.name)}</span> {at !== undefined && <b>{told(one, at) ?? "–"}</b>}
      </span>
    ));
  return (
    <div class="chart" ref={box}>
      <svg
        role="img"
        aria-label={label}
        height={height}
        onPointerMove={(event) => setPointer(event.clientX - event.currentTarget.getBoundingClientRect().left)}
        onPointerLeave={() => setPointer(undefined)}
      >
        {width > 0 && (
          <>
            {yTicks.map((y) => (
              <g key={y}>
                <path class="grid" d={`M${left} ${Math.round(py(y)) + 0.5}H${width}`} />
                <text x={left - 8} y={py(y) + 4} text-anchor="end">
                  {yText(y)}
                </text>
              </g>
            ))}
            {xTicks
              .filter((at) => at >= x0 && at <= x1)
              .map((at) => (
                <text key={at} x={px(at)} y={height - 6} text-anchor={x === "time" && px(at) > width - 26 ? "end" : "middle"}>
                  {xText(at, x, x1 - x0)}
                </text>
              ))}
            {series.map(draw)}
            {near !== undefined && <path class="cursor" d={`M${px(near)} 8V${height - 24}`} />}
          </>
        )}
      </svg>
      {near !== undefined && (
        <div class="tip" style={px(near) > width / 2 ? { right: `${width - px(near) + 12}px` } : { left: `${px(near) + 12}px` }}>
          <small>{x === "time" || x === "day" ? xText(near, x, x1 - x0, true) : `${x} ${figure(near)}`}</small>
          {legend(near)}
        </div>
      )}
      <div class="legend">
        {series.length > 1 && legend()}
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
      {isTable && (
        <Table
          label={label}
          rows={xs}
          rowKey={(at) => at}
          columns={[
            { title: x, cell: (at) => xText(at, x, x1 - x0, true) },
            ...series.map(({ name }, index) => ({
              title: name,
              kind: "number" as const,
              cell: (at: number) => (values[index]?.has(at) ? format(values[index].get(at) ?? 0) : ""),
            })),
          ]}
        />
      )}
    </div>
  );
}
