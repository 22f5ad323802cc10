// Numbers, sizes and times as text. A value that is not known is a dash, never a zero.

export const UNKNOWN = "–";

const INDENT_MAX = 16;

const WHOLE = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });
const SHORT = new Intl.NumberFormat("en-US", { notation: "compact", maximumSignificantDigits: 3 });
const THREE_DIGITS = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 3 });
const CLOCK = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const COLLATOR = new Intl.Collator("en", { numeric: true });

const known = (format) => (value) => (value == null ? UNKNOWN : format(value));

/** 12,345 */
export const count = known(WHOLE.format);

/** 12.3K */
export const compact = known((value) => SHORT.format(Math.round(value * 10) / 10));

/** 12.3 kB */
export const bytes = known((value) => {
  const units = ["B", "kB", "MB", "GB", "TB", "PB"];
  let [scaled, unit] = [Math.round(value), 0];
  while (scaled >= 999.5 && unit < units.length - 1) [scaled, unit] = [scaled / 1000, unit + 1];
  return `${THREE_DIGITS.format(scaled)} ${units[unit]}`;
});

/** 12.3 kB/s */
export const byteRate = known((value) => `${bytes(value)}/s`);

/** Milliseconds in their largest unit: 12 min. */
export const duration = known((millis) => {
  const units = [[86_400_000, "d"], [3_600_000, "h"], [60_000, "min"]];
  const [size, unit] = units.find(([size]) => millis >= 2 * size) ?? [1000, "s"];
  return `${Math.floor(Math.max(millis, 0) / size)} ${unit}`;
});

/** Like `duration`, but short ones stay in milliseconds. */
export const delay = known((millis) => (millis < 2000 ? `${count(millis)} ms` : duration(millis)));

/** An age in milliseconds: 12 min ago. */
export const ago = known((millis) => (millis < 1000 ? "just now" : `${duration(millis)} ago`));

/** A timestamp as the local time of day: 14:03:59. */
export const clock = known(CLOCK.format);

/** A timestamp as the local date and time. A producer can send one that is no date. */
export const dateTime = known((millis) => {
  const date = new Date(millis);
  if (millis < 0) return UNKNOWN;
  if (Number.isNaN(date.getTime())) return String(millis);
  const two = (number) => String(number).padStart(2, "0");
  const day = `${date.getFullYear()}-${two(date.getMonth() + 1)}-${two(date.getDate())}`;
  return `${day} ${clock(millis)}`;
});

/** 1 topic, 2 topics */
export function plural(number, noun) {
  return `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
}

/** EPOCH_FENCING or PreparingRebalance as "Epoch fencing" or "Preparing rebalance". */
export function words(name) {
  const text = name.replace(/([a-z])([A-Z])/g, "$1 $2").replace(/[_-]/g, " ").toLowerCase();
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/**
 * A message with a capital letter and a full stop. A name at its beginning is left as it is, as in
 * "orders: …", "orders, payments: …", "orders-0 has …", "orders 0-2: …" and "orders (…)".
 */
export function sentence(text) {
  const capitalized = text.replace(/^[a-z](?=[a-z']* [^\d(])/, (letter) => letter.toUpperCase());
  return capitalized + (/[.?!]$/.test(text) ? "" : ".");
}

/** Indents JSON. It works on the text, because parsing would round large numbers. */
export function indented(text) {
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  let depth = 0;
  const newline = () => `\n${"  ".repeat(Math.min(depth, INDENT_MAX))}`;
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") depth += 1;
    if (token === "}" || token === "]") depth -= 1;
    if (token === "{" || token === "[" || token === ",") return token + newline();
    if (token === "}" || token === "]") return newline() + token;
    return token === ":" ? ": " : token.trim();
  });
}

/** Orders names so that orders-2 comes before orders-10. */
export const compare = COLLATOR.compare;

/** Adds up what `value` returns for each item. */
export function sum(items, value) {
  return items.reduce((total, item) => total + (value(item) ?? 0), 0);
}
