// The parts that most views consist of.
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import type { Result } from "../api/hooks";
import { ApiError } from "../api/http";
import type { CommitResponse } from "../api/types";
import { absoluteTime, capitalize, relativeTime } from "../format";
import { ownTitle } from "../places";
import { Status, type Tone } from "./Status";

interface Children {
  children?: ComponentChildren;
}

/** Names the view, in the title of the browser's tab and as the last breadcrumb. */
export function useTitle(title?: string) {
  useLayoutEffect(() => {
    ownTitle.value = title || undefined;
    return () => {
      ownTitle.value = undefined;
    };
  }, [title]);
}

export function Header({ title, children }: { title: string } & Children) {
  useTitle(title);
  return (
    <div class="header">
      <h1>{title}</h1>
      <div class="actions">{children}</div>
    </div>
  );
}

export function Panel({ title, actions, children }: { title?: ComponentChildren; actions?: ComponentChildren } & Children) {
  return (
    <section class="panel">
      {title && (
        <div class="panel-header">
          <h2>{title}</h2>
          <div class="actions">{actions}</div>
        </div>
      )}
      {children}
    </section>
  );
}

export function Banner({ tone, actions, children }: { tone: Tone; actions?: ComponentChildren } & Children) {
  return (
    <div class={`banner ${tone}`} role={tone === "bad" ? "alert" : "status"}>
      <Status tone={tone} />
      <div class="banner-text">{children}</div>
      {actions && <div class="actions">{actions}</div>}
    </div>
  );
}

export function Failure({ error, actions }: { error: unknown; actions?: ComponentChildren }) {
  if (!error) return null;
  const problems = error instanceof ApiError ? error.problems : [];
  return (
    <Banner tone="bad" actions={actions}>
      {problems.length === 0 && capitalize(error instanceof Error ? error.message : String(error))}
      {problems.map(({ field, message, hint }) => (
        <div key={`${field}${message}`}>
          {field && <code>{field}: </code>}
          {message} {hint && `(${hint})`}
        </div>
      ))}
    </Banner>
  );
}

/** Shows what the server says about a request that it accepted. */
export function Warnings({ of: warnings = [] }: { of: CommitResponse["warnings"] }) {
  return (
    <>
      {warnings.map(({ field: path = "", field_display_name: field = path, message, hint }) => (
        <Banner key={`${field} ${message}`} tone="warn">
          {field && <code>{field.replace(/^changes\[\d+\]\.put\./, "")}: </code>}
          {message} {hint && `(${hint})`}
        </Banner>
      ))}
    </>
  );
}

/** Shows a query's data, its error, or that it is loading. */
export function Loaded<T>({ query, children }: { query: Result<T>; children: (data: T) => ComponentChildren }) {
  const retry = (
    <button type="button" onClick={query.reload}>
      Retry
    </button>
  );
  return (
    <>
      <Failure error={query.error} actions={retry} />
      {query.superseded && query.data !== undefined && <p class="superseded visually-hidden">Loading…</p>}
      {query.data !== undefined ? children(query.data) : !query.error && <Loading />}
    </>
  );
}

export const Loading = () => <p class="loading">Loading…</p>;

export function Empty({ title, action, children }: { title: string; action?: ComponentChildren } & Children) {
  return (
    <div class="empty">
      <strong>{title}</strong>
      <p>{children}</p>
      {action}
    </div>
  );
}

/** Text to copy. By default it is the command that does what the view does. */
export function Command({
  text,
  label = "Equivalent command",
  prompt = true,
}: {
  text: string;
  label?: string;
  prompt?: boolean;
}) {
  const [copied, setCopied] = useState("");
  return (
    <figure class="command" aria-label={label}>
      <code class={prompt ? "prompt" : undefined}>{text}</code>
      <button type="button" aria-live="polite" onClick={() => navigator.clipboard.writeText(text).then(() => setCopied(text))}>
        {copied === text ? "Copied" : "Copy"}
      </button>
    </figure>
  );
}

export function Time({ at }: { at?: string }) {
  if (!at) return null;
  return (
    <time dateTime={at} title={absoluteTime(at)}>
      {relativeTime(at)}
    </time>
  );
}

/** A list of names and values, without the empty values. */
export function Facts({ of }: { of: Record<string, ComponentChildren> }) {
  return (
    <dl class="facts">
      {Object.entries(of).map(([name, value]) =>
        value ? (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ) : null,
      )}
    </dl>
  );
}

export function Tags({ of }: { of: string[] }) {
  return (
    <>
      {of.map((tag) => (
        <span key={tag} class="tag">
          {tag}
        </span>
      ))}
    </>
  );
}
