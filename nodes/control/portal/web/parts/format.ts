// Formats numbers and text for display.

export const count = (value: number) => value.toLocaleString("en-US", { maximumFractionDigits: 1 });

export const plural = (amount: number, noun: string) => `${count(amount)} ${noun}${amount === 1 ? "" : "s"}`;

/** Rounds to four significant digits. */
export function figure(value: number): string {
  const size = Math.abs(value);
  if (!Number.isFinite(value)) return String(value);
  if (size !== 0 && (size < 1e-4 || size >= 1e9)) return Number(value.toPrecision(3)).toExponential();
  return value.toLocaleString("en-US", size >= 1000 ? { maximumFractionDigits: 0 } : { maximumSignificantDigits: 4 });
}

/** Returns a format like `figure`, with as many more digits as it takes to tell `values` apart. */
export function distinguish(values: number[]): (value: number) => string {
  const distinct = [...new Set(values)].filter(Number.isFinite);
  let format = figure;
  for (let digits = 5; digits <= 17 && new Set(distinct.map(format)).size < distinct.length; digits++) {
    format = (value) => {
      const size = Math.abs(value);
      if (size === 0 || !Number.isFinite(size)) return figure(value);
      if (size < 1e-4 || size >= 1e9) return Number(value.toPrecision(digits)).toExponential();
      return value.toLocaleString("en-US", { maximumSignificantDigits: Math.max(digits, Math.ceil(Math.log10(size))) });
    };
  }
  return format;
}

/** Shows a parameter as it was written, except that a long fraction is rounded: cutting it off could hide its exponent. */
export const parameterText = (text: string) =>
  /^-?\d+\.\d{9,}(e[-+]?\d+)?$/.test(text) ? figure(Number(text)) : escapeInvisible(text);

export function duration(seconds: number): string {
  if (seconds > 0 && seconds < 0.1) return `${Math.ceil(seconds * 1000)} ms`;
  if (seconds < 9.95) return `${count(Math.max(seconds, 0))} s`;
  const whole = Math.round(seconds);
  const inTwoUnits = (large: number, unit: string, small: number, next: string) => {
    const rest = Math.floor((whole % large) / small);
    return `${Math.floor(whole / large)} ${unit}${rest ? ` ${rest} ${next}` : ""}`;
  };
  if (whole < 60) return `${whole} s`;
  if (whole < 3600) return inTwoUnits(60, "min", 1, "s");
  return whole < 86400 ? inTwoUnits(3600, "h", 60, "min") : inTwoUnits(86400, "d", 3600, "h");
}

/** Formats an estimate, for which seconds would be false precision. */
export const roughDuration = (seconds: number) => duration(Math.max(Math.round(seconds / 60), 1) * 60);

export function bytes(size: number): string {
  const power = Math.min(Math.floor(Math.log2(Math.max(size, 1)) / 10), 4);
  return `${count(size / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

export function money(dollars: number): string {
  return dollars > 0 && dollars < 0.005 ? "< $0.01" : dollars.toLocaleString("en-US", { style: "currency", currency: "USD" });
}

/** A price for an hour. Small ones keep four decimals, as in the command line, since spot prices differ only there. */
export const hourly = (dollars: number) => (dollars > 0 && dollars < 1 ? `$${dollars.toFixed(4)}` : money(dollars));

/** Shows control and direction characters as their codes, so that a text cannot pose as another. */
export function escapeInvisible(text: string): string {
  const code = (char: string) => `‹U+${char.charCodeAt(0).toString(16).toUpperCase().padStart(4, "0")}›`;
  return text.replace(/(?![\t\n])[\p{Cc}\p{Bidi_Control}]/gu, code);
}

/** A command of `tidegate`, with its arguments quoted for a shell. Absent arguments are left out. */
export function command(...args: (string | number | false | null | undefined)[]): string {
  return ["tidegate", ...args.filter((arg) => arg || arg === 0).map((arg) => shellQuote(String(arg)))].join(" ");
}

/** Quotes a word for a shell, if it needs that. */
export const shellQuote = (arg: string) => (/^[\w@%+=:,./-]+$/.test(arg) ? arg : `'${arg.replaceAll("'", "'\\''")}'`);

/** The arguments that name a workspace in a command. */
export const inWorkspace = (name?: string) => (name && name !== "default" ? ["--workspace", name] : []);

/** Formats moments in the browser's zone, and names the zone. */
export const LOCAL_TIME = new Intl.DateTimeFormat("en-US", {
  weekday: "short",
  month: "short",
  day: "numeric",
  hour: "2-digit",
  minute: "2-digit",
  hourCycle: "h23",
  timeZoneName: "short",
});

/** Rewrites a sentence of the server with local times, large units and the names of machines. */
export function localize(text: string): string {
  return text
    .replace(/\b\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z/g, (time) => (Date.parse(time) ? LOCAL_TIME.format(new Date(time)) : time))
    .replace(/(?<![\w.,])(\d{4,}) MiB\b/g, (_, mib) => bytes(mib * 2 ** 20))
    .replace(/\bnode n\d+ on (?=machine )/g, "");
}
