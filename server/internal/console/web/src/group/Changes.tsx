// Differences between versions of objects: by field, and as YAML on request.
import { diffLines } from "diff";
import { useState } from "preact/hooks";
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import type { ChangeDescription, ResourceChange, ResourceKey } from "../api/types";
import { enumWord, number } from "../format";
import { sourcesOf, titleOf } from "../objects";
import { CertificateChange } from "../objects/Certificates";
import { objectUrl } from "../router";
import { useNames } from "../ui/names";
import { Loaded } from "../ui/Page";

export const changesPerPage = 20;

export function Changes({ group, changes }: { group: string; changes: ResourceChange[] }) {
  const [pages, setPages] = useState(1);
  const keys = changes.map(({ key }) => key);
  const rest = changes.length - pages * changesPerPage;
  return (
    <>
      {Array.from({ length: pages }, (_, page) => page * changesPerPage).map((start) => (
        <ChangePage key={start} group={group} changes={changes.slice(start, start + changesPerPage)} keys={keys} />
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

/** A line of YAML with a derived id, and the indentation of the key that follows it in the same mapping. */
const derivedIdLine = /^( *(?:- )?)id: "?[0-9a-f]{40}"?\n( *)(?=\w)/gm;
const withoutId = (line: string, start: string, next: string) => (start.length === next.length ? start : line);

/** Shortens certificates to their last characters, which tell them apart. The YAML has them whole. */
const withoutPem = (value: string) =>
  value.replace(/-----BEGIN CERTIFICATE-----([^-]*)-----END CERTIFICATE-----(\\n)?/g, (_, text: string) => {
    return `(certificate …${text.replace(/\\[rn]|=/g, "").slice(-8)})`;
  });

/** `keys` are those of all pages, because a change may refer to an object that another one creates. */
function ChangePage({ group, changes, keys }: { group: string; changes: ResourceChange[]; keys: (ResourceKey | undefined)[] }) {
  const query = useQuery([group, changes], () => api.describe(group, changes));
  const named = useNames(group, query.data, keys);
  return (
    <Loaded query={query}>
      {({ descriptions = [] }) =>
        changes.map((change, index) => (
          <Change
            key={`${change.key?.kind}/${change.key?.id}`}
            group={group}
            change={change}
            description={descriptions[index] ?? {}}
            named={named}
          />
        ))
      }
    </Loaded>
  );
}

interface Props {
  group: string;
  change: ResourceChange;
  description: ChangeDescription;
  named: (text?: string) => string;
}

function Change({ group, change, description, named }: Props) {
  const result = enumWord(change.result, "CHANGE_RESULT_");
  const [yaml, setYaml] = useState(result !== "updated");
  const { key = {} } = change;
  const title = titleOf(key);
  const [oldCode, newCode] = [sourcesOf(change.before), sourcesOf(change.after)];
  const shown = (text = "") => named(text.replace(derivedIdLine, withoutId));
  return (
    <div class="change">
      <div class="inline">
        <span class={`tag ${result}`}>{result}</span>
        <strong>{result === "updated" ? <a href={objectUrl(group, key)}>{title}</a> : title}</strong>
        <button type="button" class="link" onClick={() => setYaml(!yaml)}>
          {yaml ? "Show fields" : "Show YAML"}
        </button>
      </div>
      <CertificateChange before={description.certificates_before} after={description.certificates_after} />
      {yaml ? (
        <TextDiff before={shown(description.before)} after={shown(description.after)} />
      ) : (
        <ul class="fields">
          {description.fields?.map(({ path = "", before, after }) => (
            <li key={path}>
              <span>{path}</span>{" "}
              {(oldCode[path] ?? newCode[path]) ? (
                <TextDiff before={oldCode[path]} after={newCode[path]} />
              ) : (
                <>
                  {before && <del>{named(withoutPem(before))}</del>} {before && after && "→"}{" "}
                  {after && <ins>{named(withoutPem(after))}</ins>}
                </>
              )}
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
