// Numbers, times and commands as text.
import { signal } from "@preact/signals";

/** The time, to five seconds. */
export const now = signal(Date.now());
setInterval(() => {
  now.value = Date.now();
}, 5000);

/** Returns a number that changes every so many seconds, to refresh a query by. */
export const every = (seconds: number) => Math.floor((now.value - performance.timeOrigin) / (seconds * 1000));

const numbers = new Intl.NumberFormat("en");
export const number = (n = 0) => numbers.format(n);
export const plural = (n: number | undefined, noun: string) => `${number(n)} ${noun}${n === 1 ? "" : "s"}`;
export const rev = (revision = "0") => `r${revision}`;
export const capitalize = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);

/** Returns `secrets-reader` for ROLE_SECRETS_READER and the prefix ROLE_. */
export const enumWord = (value: string | undefined, prefix: string) =>
  value?.slice(prefix.length).toLowerCase().replaceAll("_", "-") ?? "";

export function duration(ms: number): string {
  if (ms < 1000) return `${Math.round(ms)} ms`;
  if (ms < 60_000) return `${Number((ms / 1000).toFixed(1))} s`;
  if (ms < 3_600_000) return `${Math.floor(ms / 60_000)} min`;
  if (ms < 2 * 86_400_000) return `${Math.floor(ms / 3_600_000)} h`;
  return `${Math.floor(ms / 86_400_000)} days`;
}

export function relativeTime(time: string): string {
  const ms = Math.max(now.value, Date.now()) - Date.parse(time);
  if (Math.abs(ms) < 60_000) return "just now";
  return ms > 0 ? `${duration(ms)} ago` : `in ${duration(-ms)}`;
}

/** Returns `2030-01-31 22:22:00 UTC+9`, in the browser's time zone. */
export function absoluteTime(time: string | number): string {
  const date = new Date(time);
  const offset = -date.getTimezoneOffset();
  const [hours, minutes] = [Math.floor(Math.abs(offset) / 60), Math.abs(offset) % 60];
  const zone = offset ? `${offset > 0 ? "+" : "-"}${hours}${minutes ? `:${minutes}` : ""}` : "";
  return `${date.toLocaleString("sv")} UTC${zone}`;
}

/** Returns `22:22:00 UTC+9`. */
export const clockTime = (time: string | number) => absoluteTime(time).replace(/^\S+ /, "");

/** Returns `1.5 MiB`. */
export function bytes(n: number): string {
  const power = Math.min(3, Math.floor(Math.log2(Math.max(1, n)) / 10));
  return `${Number((n / 1024 ** power).toFixed(1))} ${["B", "KiB", "MiB", "GiB"][power]}`;
}

/** Quotes a word for a POSIX shell. Control characters are escaped, because a terminal would obey them on pasting. */
export function quote(word: string): string {
  if (/^[\w@%+=:,./-]+$/.test(word)) return word;
  if (!/\p{C}/u.test(word)) return `'${word.replaceAll("'", "'\\''")}'`;
  return `$'${word.replace(/[\p{C}'\\]/gu, (c) => `\\U${c.codePointAt(0)?.toString(16).padStart(8, "0")}`)}'`;
}

/** Quotes a value of a flag that takes a list, which muster reads as CSV. */
export const listItem = (value?: string) => (value && /[",]/.test(value) ? `"${value.replaceAll('"', '""')}"` : value);

/** A command's argument. A list is a flag. A pair is left out if its value is undefined. */
export type Argument = string | false | undefined | [flag: string] | [flag: string, value: string | undefined];

/** Returns a command line of muster. */
export function command(name: string, ...args: Argument[]): string {
  const wordsOf = (arg: Argument) =>
    Array.isArray(arg) ? (arg.length === 1 ? arg : arg[1] === undefined ? [] : [arg[0], arg[1]]) : arg || [];
  const operands = args.filter((arg) => typeof arg === "string");
  // An id may start with a hyphen.
  const words = operands.some((operand) => operand.startsWith("-"))
    ? [...args.filter(Array.isArray).flatMap((flag) => wordsOf(flag as Argument)), "--", ...operands]
    : args.flatMap(wordsOf);
  return ["muster", name, ...words.map(quote)].join(" ");
}
