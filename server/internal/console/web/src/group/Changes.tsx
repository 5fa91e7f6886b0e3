// Differences between versions of objects: by field, and as YAML on request.
import { diffLines } from "diff";
import { useState } from "preact/hooks";
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import type { ChangeDescription, ResourceChange } from "../api/types";
import { enumWord, number } from "../format";
import { nameOf, titleOf } from "../objects";
import { objectUrl } from "../router";
import { Loaded } from "../ui/Page";

export const changesPerPage = 20;

export function Changes({ group, changes }: { group: string; changes: ResourceChange[] }) {
  const [pages, setPages] = useState(1);
  const rest = changes.length - pages * changesPerPage;
  return (
    <>
      {Array.from({ length: pages }, (_, page) => page * changesPerPage).map((start) => (
        <ChangePage key={start} group={group} changes={changes.slice(start, start + changesPerPage)} />
      ))}
      {rest > 0 && (
        <div class="pager">
          <span class="muted">{number(rest)} more</span>
          <button type="button" onClick={() => setPages(pages + 1)}>
            Show more
          </button>
        </div>
      )}
    </>
  );
}

function ChangePage({ group, changes }: { group: string; changes: ResourceChange[] }) {
  const query = useQuery([group, changes], () => api.describe(group, changes));
  return (
    <Loaded query={query}>
      {({ descriptions = [] }) =>
        changes.map((change, index) => (
          <Change
            key={`${change.key?.kind}/${change.key?.id}`}
            group={group}
            change={change}
            description={descriptions[index] ?? {}}
          />
        ))
      }
    </Loaded>
  );
}

function Change({ group, change, description }: { group: string; change: ResourceChange; description: ChangeDescription }) {
  const result = enumWord(change.result, "CHANGE_RESULT_");
  const [yaml, setYaml] = useState(result !== "updated");
  const { key = {} } = change;
  const title = titleOf(key, nameOf(change.after ?? change.before));
  return (
    <div class="change">
      <div class="inline">
        <span class={`tag ${result}`}>{result}</span>
        <strong>{result === "updated" ? <a href={objectUrl(group, key)}>{title}</a> : title}</strong>
        <button type="button" class="link" onClick={() => setYaml(!yaml)}>
          {yaml ? "Show fields" : "Show YAML"}
        </button>
      </div>
      {yaml ? (
        <TextDiff before={description.before} after={description.after} />
      ) : (
        <ul class="fields">
          {description.fields?.map(({ path, before, after }) => (
            <li key={path}>
              <span>{path}</span> {before && <del>{before}</del>} {before && after && "→"} {after && <ins>{after}</ins>}
            </li>
          ))}
        </ul>
      )}
    </div>
  );
}

export function TextDiff({ before = "", after = "" }: { before?: string; after?: string }) {
  const parts = diffLines(before, after, { timeout: 500 }) ?? [
    { value: before, removed: true, added: false },
    { value: after, removed: false, added: true },
  ];
  return (
    <pre class="diff">
      {parts.map(({ value, added, removed }) => {
        const [Element, sign] = added ? (["ins", "+"] as const) : removed ? (["del", "-"] as const) : (["span", " "] as const);
        return <Element>{value.replace(/^(?=.)/gm, `${sign} `)}</Element>;
      })}
    </pre>
  );
}
