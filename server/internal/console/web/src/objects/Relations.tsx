// What surrounds an object: its members, what it uses and what uses it, and its history.
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import type { ObjectDescription, ObjectText, RefusalCount, ResourceKey } from "../api/types";
import { enumWord, number, rev } from "../format";
import { useKeyLinks } from "../forms/links";
import { versionOf } from "../group/state";
import { kindOf, kinds, titleOf } from "../objects";
import { groupUrl, revisionUrl } from "../router";
import { Empty, Facts, Loaded, Panel, Time } from "../ui/Page";
import { Expiry, HealthSelect } from "./Health";
import { ObjectLink } from "./ObjectLink";
import { ObjectList, useObjects } from "./ObjectList";

/** Reports whether an object is listed on the page of another one, to which it belongs. */
const isMember = (key: ResourceKey, of: ResourceKey) =>
  ["service", "consumer"].includes(kindOf(of)) && kindOf(key) !== kindOf(of);

/** The routes of a service, or the credentials of a consumer. */
export function Members({
  group,
  of,
  text,
  refusals,
}: {
  group: string;
  of: ResourceKey;
  text: ObjectText;
  refusals: RefusalCount[];
}) {
  const first = text.referrer_keys?.find((key) => isMember(key, of));
  return first ? <MemberList group={group} kind={kindOf(first)} parent={of.id} owner={text.owner} refusals={refusals} /> : null;
}

function MemberList({
  group,
  kind,
  parent,
  owner,
  refusals,
}: {
  group: string;
  kind: string;
  parent?: string;
  owner?: string;
  refusals: RefusalCount[];
}) {
  const list = useObjects(group, kind, { parent, page_size: 20 });
  const title = kinds[kind]?.title ?? kind;
  const keyLinks = useKeyLinks(group, owner);
  return (
    <Panel title={title} actions={kind !== "credential" && <HealthSelect />}>
      <Loaded query={list}>
        {(list) =>
          list.total ? (
            <ObjectList
              members
              group={group}
              label={title}
              kind={kind}
              list={list}
              refusals={refusals}
              actions={kind === "credential" ? keyLinks : undefined}
            />
          ) : (
            <Empty title="No object matches" />
          )
        }
      </Loaded>
    </Panel>
  );
}

export function Details({ group, text, description }: { group: string; text: ObjectText; description?: ObjectDescription }) {
  const { key = {}, referrer_keys: referrers = [], referrer_count = 0 } = text;
  const links = (keys: ResourceKey[]) =>
    keys
      .toSorted((a, b) => titleOf(a).localeCompare(titleOf(b), "en", { numeric: true }))
      .map((key) => (
        <div key={`${key.kind}/${key.id}`}>
          <ObjectLink group={group} of={key} />
        </div>
      ));
  // The members of one kind have a table of their own.
  const listed = referrers.find((referrer) => isMember(referrer, key))?.kind;
  const users = referrers.filter(({ kind }) => kind !== listed);
  return (
    <Facts
      of={{
        "Last change": (
          <>
            <a href={revisionUrl(group, text.revision)}>{rev(text.revision)}</a> by {text.author}
          </>
        ),
        Expires: text.expires_at && <Expiry of={{ expires_at: text.expires_at, warning_at: description?.summary?.warning_at }} />,
        Uses: description?.uses && links(description.uses),
        "Used by": users.length > 0 && (
          <>
            {links(users)}
            {referrer_count > referrers.length && `and ${number(referrer_count - referrers.length)} more`}
          </>
        ),
        Secrets: text.text?.includes("***") && "*** keeps the stored value",
      }}
    />
  );
}

export function OwnHistory({ group, of }: { group: string; of: ResourceKey }) {
  const query = { "object.kind": kindOf(of), "object.id": of.id, limit: 5 };
  const list = useQuery([group, query], () => api.revisions(group, query), { refresh: versionOf(group) });
  const more = list.data?.next_page_token && (
    <a href={groupUrl(group, "/history", { kind: kindOf(of), id: of.id })}>All revisions</a>
  );
  return (
    <Panel title="History" actions={more}>
      <Loaded query={list}>
        {({ revisions }) =>
          revisions ? (
            <ul class="list" aria-label="Revisions of this object">
              {revisions.map(({ revision, author, message, committed_at, changes }) => (
                <li key={revision}>
                  <div class="pair">
                    <span>
                      <a href={revisionUrl(group, revision)}>{rev(revision)}</a>{" "}
                      {enumWord(changes?.[0]?.result, "CHANGE_RESULT_")} by {author}
                    </span>
                    <span class="muted">
                      <Time at={committed_at} />
                    </span>
                  </div>
                  {message && <div class="muted">{message}</div>}
                </li>
              ))}
            </ul>
          ) : (
            <p class="toolbar muted">No kept revision changed it.</p>
          )
        }
      </Loaded>
    </Panel>
  );
}
