// Requests to the console's server.
import { signal } from "@preact/signals";
import type { TextProblem } from "./types";

/** The console's path, with a trailing slash. A proxy may have chosen it; this script is in its assets/. */
export const root = new URL("..", import.meta.url).pathname;

/** The consoles of several clusters may share an origin. */
const tokenKey = `muster-console-token${root === "/console/" ? "" : root}`;

/** The session's CSRF token, shared by all tabs. It is useless without the session's cookie. */
export const token = signal(localStorage.getItem(tokenKey));
addEventListener("storage", () => {
  token.value = localStorage.getItem(tokenKey);
});

/** The token of a session that its server has stopped confirming. That may be over soon, or be for good. */
export const lostToken = signal<string | null | undefined>(undefined);

export function setToken(value: string | null) {
  if (value) localStorage.setItem(tokenKey, value);
  else localStorage.removeItem(tokenKey);
  token.value = value;
}

/** The gRPC status codes that the console handles. */
export const Code = {
  InvalidArgument: 3,
  NotFound: 5,
  AlreadyExists: 6,
  PermissionDenied: 7,
  ResourceExhausted: 8,
  FailedPrecondition: 9,
  Aborted: 10,
  OutOfRange: 11,
  Unavailable: 14,
  Unauthenticated: 16,
} as const;

interface Status {
  code?: number;
  message?: string;
  details?: {
    metadata?: Record<string, string>;
    field_violations?: { field?: string; description?: string; localized_message?: { message?: string } }[];
  }[];
}

export class ApiError extends Error {
  readonly code: number;
  /** The fields of the request that are at fault. */
  readonly problems: TextProblem[];
  /** What the server adds for programs, depending on the error. */
  readonly metadata: Record<string, string | undefined>;

  constructor(status: Status, problems = violationsOf(status)) {
    super(status.message);
    this.code = status.code ?? 0;
    this.problems = problems;
    this.metadata = status.details?.find(({ metadata }) => metadata)?.metadata ?? {};
  }
}

const violationsOf = ({ details = [] }: Status): TextProblem[] =>
  details
    .flatMap((detail) => detail.field_violations ?? [])
    .map((v) => ({ field: v.field, message: v.description, hint: v.localized_message?.message }));

export const hasCode = (error: unknown, code: number) => error instanceof ApiError && error.code === code;

const refusals = [
  Code.InvalidArgument,
  Code.NotFound,
  Code.AlreadyExists,
  Code.PermissionDenied,
  Code.ResourceExhausted,
  Code.FailedPrecondition,
  Code.Aborted,
];

/** Reports whether a write that has failed may have happened all the same. */
export const isUncertain = (error: unknown) => !refusals.some((code) => hasCode(error, code));

export type Query = Record<string, string | string[] | number | boolean | null | undefined>;

/** Returns `?a=1`, without the parameters that are null or undefined. A list repeats its parameter. */
export function queryString(query: Query = {}): string {
  const text = new URLSearchParams(
    Object.entries(query).flatMap(([name, value]) => [value ?? []].flat().map((one) => [name, `${one}`])),
  );
  return text.size ? `?${text}` : "";
}

export interface Options {
  query?: Query;
  body?: unknown;
  signal?: AbortSignal;
}

/** Sends a request to a path below the root. It throws an ApiError unless the response is a success. */
export async function send(method: string, path: string, { query, body, signal }: Options = {}): Promise<Response> {
  // The browser would resolve such an id, and so address another object.
  if (/\/\.\.?(\/|$)/.test(path)) throw new ApiError({ message: "This id cannot be part of a URL. Use the command line." });
  const sent = token.peek();
  const response = await fetch(`${root}${path}${queryString(query)}`, {
    method,
    signal,
    headers: { "Content-Type": "application/json", "X-Console-Token": sent ?? "" },
    body: body === undefined ? undefined : JSON.stringify(body),
  }).catch(() => {
    throw new ApiError({ code: Code.Unavailable, message: "The server cannot be reached." });
  });
  if (path.startsWith("api/") && sent === token.peek()) {
    if (response.headers.has("X-Console-Session-Lost")) lostToken.value = sent;
    else if (response.ok) lostToken.value = undefined;
  }
  if (response.ok) return response;
  // Another tab may have signed in since.
  if (response.status === 401 && path.startsWith("api/") && sent === localStorage.getItem(tokenKey)) setToken(null);
  throw new ApiError(await response.json().catch(() => ({ message: `The server responded with status ${response.status}.` })));
}

/** A little more than the server allows a request. Without it, a dead connection would stop a view's refreshes for good. */
const timeoutMs = 130_000;

export async function request<T>(method: string, path: string, options?: Options): Promise<T> {
  return (await send(method, path, { signal: AbortSignal.timeout(timeoutMs), ...options })).json();
}

/** A template tag that escapes each value as one segment of a path. */
export function path(parts: TemplateStringsArray, ...values: (string | undefined)[]): string {
  return String.raw(parts, ...values.map((value) => encodeURIComponent(value ?? "")));
}
