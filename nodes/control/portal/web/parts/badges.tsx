// Badges, links and other small inline components.
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import type { Schema } from "../frame/api";
import { clock } from "../frame/live";
import { link, type Query, route } from "../frame/router";
import { duration, escapeInvisible, localize } from "./format";
import { Icon } from "./Icon";

export type Tone = "good" | "bad" | "warn" | "busy" | "wait" | "idle";

/** A state is an icon and a word, never a colour alone. */
export function Badge({ tone, children }: { tone: Tone; children: ComponentChildren }) {
  return (
    <span class="badge" data-tone={tone}>
      <Icon name={tone} />
      {children}
    </span>
  );
}

export const RUN_TONES: Record<Schema<"RunState">, Tone> = {
  Queued: "wait",
  Preparing: "busy",
  Starting: "busy",
  Running: "busy",
  Finalizing: "busy",
  NotResponding: "warn",
  CancelRequested: "idle",
  Completed: "good",
  Failed: "bad",
  Canceled: "idle",
};

export const hasEnded = (state?: string | null) => state === "Completed" || state === "Failed" || state === "Canceled";

/** `NotResponding` becomes "Not responding". */
export const formatState = (state: string) => state.replace(/(?<=.)[A-Z]/, (char) => ` ${char.toLowerCase()}`);

export function RunBadge({ state, held }: { state: Schema<"RunState">; held?: boolean }) {
  return <Badge tone={RUN_TONES[state]}>{held && state === "Queued" ? "Held" : formatState(state)}</Badge>;
}

export function RunLink({ name, children, ...query }: { name: string; children?: string | null } & Query) {
  return <a href={link(route`/runs/${name}`, query)}>{escapeInvisible(children ?? name)}</a>;
}

/** `id` is `NAME:VERSION`. */
export function ModelLink({ id, workspace }: { id: string; workspace?: string }) {
  const [, name, version] = /^(.+):(\d+)$/.exec(id) ?? [];
  // A job may also refer to its model by the address of a run's files, which has no model page.
  if (!name) return <>{escapeInvisible(id)}</>;
  return <a href={link(route`/models/${name}`, { version, workspace })}>{escapeInvisible(id)}</a>;
}

/** `isDue` marks a time that has not come yet. Any other that seems to be ahead is so by a difference between clocks. */
export function Time({ at, isDue }: { at?: string | number | null; isDue?: boolean }) {
  if (at == null) return null;
  const date = new Date(at);
  const ago = (Math.max(clock.value, Date.now()) - date.getTime()) / 1000;
  const span = duration(Math.abs(ago)).split(" ").slice(0, 2).join(" ");
  return (
    <time dateTime={date.toISOString()} title={`${date.toLocaleString()}\n${date.toISOString()}`}>
      {Math.abs(ago) < 10 ? (isDue ? "in a moment" : "just now") : ago > 0 ? `${span} ago` : `in ${span}`}
    </time>
  );
}

/** A sentence of the server, which has commands between backticks. */
export function Sentence({ text }: { text: string }) {
  return (
    <span class="sentence">
      {escapeInvisible(text)
        .split(/`([^`]*)`/)
        .map((part, at) => (at % 2 ? <code key={part}>{part}</code> : localize(part)))}
    </span>
  );
}

/** Results name the time limit by its key in a job file, which users of the forms have never seen. */
export const nameTimeLimit = (result: string) => result.replaceAll("than limits.timeout", "than its time limit");

/** A result that may go on with a tool's whole output. It shows the first and the last line, on two lines at most. */
export function Brief({ text }: { text?: string | null }) {
  const [first = "", ...rest] = nameTimeLimit(text ?? "")
    .trim()
    .split("\n");
  return (
    <span class="brief">
      <Sentence text={rest.length > 0 ? `${first} … ${rest.at(-1)?.trim()}` : first} />
    </span>
  );
}

/** A user's text. It is a link if it is an address of the web. */
export function UserText({ text }: { text: string }) {
  if (!/^https?:\/\/[!-~]+$/.test(text)) return <>{escapeInvisible(text)}</>;
  return (
    <a href={text} target="_blank" rel="noreferrer">
      {text}
    </a>
  );
}

export function Tags({ tags }: { tags?: Record<string, string | null> }) {
  return (
    <span class="row tight">
      {Object.entries(tags ?? {}).map(([key, value]) => (
        <span key={key} class="tag">
          {escapeInvisible(value ? `${key}: ${value}` : key)}
        </span>
      ))}
    </span>
  );
}

export function Command({ text }: { text: string }) {
  const [message, setMessage] = useState("");
  const copy = () =>
    (navigator.clipboard?.writeText(text) ?? Promise.reject()).then(
      () => setMessage("Copied"),
      () => setMessage("The browser refused"),
    );
  return (
    <div class="command">
      <code>{escapeInvisible(text)}</code>
      <button type="button" class="plain" onClick={copy} onBlur={() => setMessage("")}>
        <Icon name="copy" />
        <span aria-live="polite">{message || "Copy"}</span>
      </button>
    </div>
  );
}

/** The commands that do the same as a form or a button. They are folded away, since many people use no command line. */
export function Equivalent({ commands }: { commands: string[] }) {
  if (commands.length === 0) return null;
  return (
    <details class="equivalent">
      <summary>From the command line</summary>
      <div class="stack">
        {commands.map((text) => (
          <Command key={text} text={text} />
        ))}
      </div>
    </details>
  );
}

/** A tone, or the number of one of the colours for series. */
export type Paint = Tone | number;

export const SERIES_COLOURS = 10;

export function colour(paint: Paint): string {
  if (typeof paint !== "number") return `var(--${paint}-fill)`;
  // Beyond the palette, step the hue by the golden angle, so that adjacent series stay distinguishable.
  return paint < SERIES_COLOURS ? `var(--series-${paint})` : `oklch(${paint % 2 ? 0.74 : 0.56} 0.16 ${(paint * 137.5) % 360})`;
}

type MeterProps = {
  /** The sentence that says the same. */
  label: string;
  parts: { value: number; paint: Paint }[];
  /** The sum of the parts if absent. */
  max?: number;
  markers?: number[];
};

export function Meter({ label, parts, max, markers = [] }: MeterProps) {
  const whole = max ?? parts.reduce((sum, part) => sum + part.value, 0);
  const share = (value: number) => `${Math.min(100, (100 * value) / (whole || 1))}%`;
  return (
    <span class="meter" role="img" aria-label={label} title={label}>
      {parts.map(
        ({ value, paint }) =>
          value > 0 && <i key={`${paint} ${value}`} style={{ width: share(value), background: colour(paint) }} />,
      )}
      {markers.map((value) => (
        <b key={value} style={{ left: share(value) }} />
      ))}
    </span>
  );
}

/** Without a paint it is blank, so that the names in a column line up. */
export function Swatch({ paint }: { paint?: Paint }) {
  return <i class="swatch" style={paint === undefined ? undefined : { background: colour(paint) }} />;
}
