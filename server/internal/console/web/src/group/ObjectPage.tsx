// One object: its text, and what happens when somebody else changes it meanwhile.
import { useEffect, useState } from "preact/hooks";
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import { Code, hasCode } from "../api/http";
import { readOnly } from "../api/live";
import type { CommitResponse, ObjectText } from "../api/types";
import { RefusalBanner, useRefusals } from "../fleet/Refusals";
import { command, number, rev } from "../format";
import { keyFrom, keyOf, kinds, nameOf, titleOf } from "../objects";
import { mayReplace, rolloutUrl, useStagedIn } from "../rollout/marks";
import { groupUrl, navigate, objectUrl, pageUrl, param, revisionUrl, unsaved } from "../router";
import { Banner, Command, Facts, Loaded, Panel, Time, Warnings } from "../ui/Page";
import { TextDiff } from "./Changes";
import { Draft } from "./Draft";
import { Review } from "./Review";
import { useRestriction, versionOf } from "./state";

export function NewObject({ group }: { group: string }) {
  const kind = param("kind") ?? "service";
  const example = kinds[kind]?.example ?? `# See: muster explain ${kind in kinds ? kind : ""}\n`;
  const [text, setText] = useState(example);
  const restriction = useRestriction(group, "write", kind);
  function onPublished({ revision, rollout }: CommitResponse) {
    unsaved.value = false;
    navigate(rollout ? rolloutUrl(group) : revisionUrl(group, revision));
  }
  return (
    <>
      <Draft
        group={group}
        title="New objects"
        original={example}
        text={text}
        onInput={setText}
        restriction={restriction}
        onPublished={onPublished}
      />
      <Command text={command("apply -f FILE", ["-g", group])} />
    </>
  );
}

export function ObjectPage({ group, kind, id }: { group: string; kind: string; id: string }) {
  const stored = useQuery([group, kind, id], () => api.objectText(group, kind, id), { refresh: versionOf(group) });
  const editable = useRestriction(group, "write", kind) === "";
  const deleted = hasCode(stored.error, Code.NotFound) && stored.data;
  return (
    <>
      {deleted && <Banner tone="bad">This object was deleted. To restore it, copy its text into a new object.</Banner>}
      <Loaded query={deleted ? { ...stored, error: undefined } : stored}>
        {(latest) => <StoredObject group={group} kind={kind} id={id} latest={latest} reload={stored.reload} />}
      </Loaded>
      <Command text={command(editable ? "edit" : "get", `${kind}/${id}`, ["-g", group], !editable && ["-o", "yaml"])} />
    </>
  );
}

interface Props {
  group: string;
  kind: string;
  id: string;
  latest: ObjectText;
  reload: () => void;
}

function StoredObject({ group, kind, id, latest, reload }: Props) {
  const key = keyFrom(kind, id);
  // base is the version that the text was derived from. Publishing requires that it is still the stored one.
  // original is its text, or the text that was just published.
  const fresh = { base: latest, original: latest.text ?? "", text: latest.text ?? "" };
  const [{ base, original, text }, setDraft] = useState(fresh);
  const [published, setPublished] = useState<CommitResponse>();
  const [deleting, setDeleting] = useState(false);
  const restriction = useRestriction(group, "write", kind);
  const mayDelete = useRestriction(group, "delete", kind) === "";
  const discard = () => setDraft(fresh);
  // After a restore, the same revision can have other content.
  const outdated = latest.revision !== base.revision || latest.text !== base.text;
  const edited = text !== original;
  useEffect(() => {
    if (outdated && !edited) discard();
  });

  function onPublished({ revision, rollout, warnings, changes = [] }: CommitResponse) {
    const own = changes.some((c) => c.key?.kind === key.kind && c.key?.id === id && c.result !== "CHANGE_RESULT_UNCHANGED");
    // What was typed while the request ran stays.
    setDraft((draft) => (own ? { ...draft, original: text } : draft.text === text ? { ...draft, text: draft.original } : draft));
    setPublished({ revision, rollout, warnings });
    reload();
  }

  const stagedIn = useStagedIn(group, key);
  const replaceable = mayReplace(group);
  const refusals = useRefusals(group).filter(({ refusal }) => refusal?.objects?.some((o) => o.kind === key.kind && o.id === id));
  return (
    <>
      {published && !edited && (
        <Banner
          tone="ok"
          actions={
            published.rollout ? (
              <a href={rolloutUrl(group, published.rollout)}>Follow the rollout</a>
            ) : (
              <a href={pageUrl("topology", { group })}>Watch it spread</a>
            )
          }
        >
          {published.rollout
            ? `Staged as ${rev(published.revision)}. This only started a rollout: the change reaches all data planes if that finishes.`
            : `Published as ${rev(published.revision)}.`}
        </Banner>
      )}
      {!edited && <Warnings of={published?.warnings} />}
      {stagedIn && (
        <Banner tone="warn" actions={<a href={rolloutUrl(group, stagedIn)}>Show the rollout</a>}>
          This object is staged in rollout {stagedIn}. Only the cohort has this version.
          {replaceable && " Publishing it again replaces your rollout."}
        </Banner>
      )}
      {refusals.map(({ refusal, data_planes }) => (
        <RefusalBanner key={refusal?.resource_name} group={group} refusal={refusal} count={data_planes} />
      ))}
      {outdated && edited && (
        <Banner tone="warn">
          <strong>
            {latest.author} changed this object in {rev(latest.revision)} while you were editing.
          </strong>{" "}
          Nothing was overwritten. Their change:
          <TextDiff before={base.text} after={latest.text} />
          <div class="inline">
            <button type="button" onClick={discard}>
              Discard my text
            </button>
            <button type="button" onClick={() => setDraft({ ...fresh, text })}>
              Keep my text and compare it with {rev(latest.revision)}
            </button>
          </div>
        </Banner>
      )}
      {deleting && (
        <Review
          group={group}
          title={`Delete ${titleOf(key)}`}
          submit="Delete"
          danger
          wholeGroup
          send={(options) => api.commit(group, { ...options, changes: [{ delete: key }] })}
          onCancel={() => setDeleting(false)}
          onDone={({ rollout }) => navigate(rollout ? rolloutUrl(group) : groupUrl(group))}
        />
      )}
      <div class="columns wide-first">
        <div class="stack">
          <Draft
            group={group}
            title={titleOf(key)}
            editing={{ key, revision: base.revision }}
            original={original}
            text={text}
            onInput={(text) => setDraft((draft) => ({ ...draft, text }))}
            restriction={restriction}
            blocked={outdated}
            onPublished={onPublished}
          />
        </div>
        <Panel
          title="Details"
          actions={
            mayDelete && (
              <button type="button" disabled={edited || deleting || Boolean(readOnly.value)} onClick={() => setDeleting(true)}>
                Delete…
              </button>
            )
          }
        >
          <Details group={group} name={`${kind}/${id}`} of={latest} />
        </Panel>
      </div>
    </>
  );
}

function Details({ group, name, of }: { group: string; name: string; of: ObjectText }) {
  const { referrers = [], referrer_count = 0 } = of;
  return (
    <Facts
      of={{
        "Last change": (
          <>
            <a href={revisionUrl(group, of.revision)}>{rev(of.revision)}</a> by {of.author}
          </>
        ),
        History: <a href={groupUrl(group, "/history", { q: name })}>Revisions of this object</a>,
        Expires: of.expires_at && <Time at={of.expires_at} />,
        "Used by": referrers.length > 0 && (
          <>
            {referrers.map((r) => (
              <div key={objectUrl(group, keyOf(r))}>
                <a href={objectUrl(group, keyOf(r))}>{titleOf(keyOf(r), nameOf(r))}</a>
              </div>
            ))}
            {referrer_count > referrers.length && `and ${number(referrer_count - referrers.length)} more`}
          </>
        ),
        Secrets: of.text?.includes("***") && "*** keeps the stored value",
      }}
    />
  );
}
