// One object: how it serves, its text, and what happens when somebody else changes it meanwhile.
import { useEffect, useState } from "preact/hooks";
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import { Code, hasCode } from "../api/http";
import { readOnly } from "../api/live";
import type { CommitResponse, ObjectDescription, ObjectText } from "../api/types";
import { RefusalBanner, useRefusals } from "../fleet/Refusals";
import { capitalize, command, plural, rev } from "../format";
import { FormLinks } from "../forms/links";
import { TryRoute } from "../forms/TryIt";
import { keyFrom, kinds, sameKey, titleOf } from "../objects";
import { AcmePanel } from "../objects/Acme";
import { CodePanels } from "../objects/Code";
import { HealthMark, toneOf } from "../objects/Health";
import { Details, Members, OwnHistory } from "../objects/Relations";
import { Serving } from "../objects/Serving";
import { OtherGroups } from "../promotion/links";
import { mayReplace, rolloutUrl, useStagedIn } from "../rollout/marks";
import { groupUrl, navigate, param, revisionUrl, unsaved } from "../router";
import { TrafficPanel } from "../traffic/TrafficPanel";
import { Banner, Command, Loaded, Panel, useTitle } from "../ui/Page";
import { TextDiff } from "./Changes";
import { Draft } from "./Draft";
import { sameEdition } from "./deliveries";
import { Published } from "./Published";
import { Review } from "./Review";
import { healthVersionOf, useRestriction, versionOf } from "./state";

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
  const owner = stored.data?.owner;
  const editable = useRestriction(group, "write", kind, owner) === "";
  const deleted = hasCode(stored.error, Code.NotFound) && stored.data;
  const title = stored.data?.key && titleOf(stored.data.key);
  useTitle(title);
  return (
    <>
      {deleted && <Banner tone="bad">This object was deleted. To restore it, copy its text into a new object.</Banner>}
      <Loaded query={deleted ? { ...stored, error: undefined } : stored}>
        {(latest) => <StoredObject group={group} kind={kind} id={id} latest={latest} reload={stored.reload} />}
      </Loaded>
      {title && (
        <Command
          text={command(editable ? "edit" : "get", title, ["-g", group], editable ? ["--owner", owner] : ["-o", "yaml"])}
        />
      )}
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
  const title = titleOf(latest.key ?? key);
  // It is missing while the group's newest revision is not published. The text can be edited all the same.
  const { data: description } = useQuery([group, kind, id], () => api.describeObject(group, kind, id), {
    refresh: healthVersionOf(group),
  });
  // base is the version that the text was derived from. Publishing requires that it is still the stored one.
  // original is its text, or the text that was just published.
  const fresh = { base: latest, original: latest.text ?? "", text: latest.text ?? "" };
  const [{ base, original, text }, setDraft] = useState(fresh);
  const [published, setPublished] = useState<CommitResponse>();
  const [deleting, setDeleting] = useState(false);
  const [trying, setTrying] = useState(false);
  const { owner } = latest;
  const restriction = useRestriction(group, "write", kind, owner);
  const mayDelete = useRestriction(group, "delete", kind, owner) === "";
  const discard = () => setDraft(fresh);
  const outdated = !sameEdition(latest, base);
  const edited = text !== original;
  useEffect(() => {
    if (outdated && !edited) discard();
  });

  function onPublished({ revision, rollout, warnings, changes = [] }: CommitResponse) {
    const own = changes.some((c) => sameKey(c.key, key) && c.result !== "CHANGE_RESULT_UNCHANGED");
    // What was typed while the request ran stays.
    setDraft((draft) => (own ? { ...draft, original: text } : draft.text === text ? { ...draft, text: draft.original } : draft));
    setPublished({ revision, rollout, warnings });
    reload();
  }

  const stagedIn = useStagedIn(group, key);
  const replaceable = mayReplace(group);
  const allRefusals = useRefusals(group);
  const refusals = allRefusals.filter(({ refusal }) => refusal?.objects?.some((o) => sameKey(o, key)));
  const example = description?.example;
  return (
    <>
      <div class="header object-title">
        <div class="inline">
          <h2>{title}</h2>
          {owner && <span class="tag">owner: {owner}</span>}
          <HealthMark of={description?.summary?.health} />
        </div>
        <div class="actions">
          <FormLinks group={group} of={key} owner={owner} revision={latest.revision} />
          {example && kind === "route" && (
            <button type="button" aria-expanded={trying} onClick={() => setTrying(!trying)}>
              Try it
            </button>
          )}
          {example && (
            <a class="button" href={groupUrl(group, "/trace", { url: example.url, method: example.method })}>
              Trace a request
            </a>
          )}
          <OtherGroups group={group} of={key} />
          {mayDelete && (
            <button type="button" disabled={edited || deleting || Boolean(readOnly.value)} onClick={() => setDeleting(true)}>
              Delete…
            </button>
          )}
        </div>
      </div>
      {description && <Findings group={group} of={description} />}
      {stagedIn && (
        <Banner tone="warn" actions={<a href={rolloutUrl(group, stagedIn)}>Show the rollout</a>}>
          This object is staged in rollout {stagedIn}. Only the cohort has this version.
          {replaceable && " Publishing it again replaces your rollout."}
        </Banner>
      )}
      {refusals.map(({ refusal, data_planes }) => (
        <RefusalBanner key={refusal?.resource_name} group={group} refusal={refusal} count={data_planes} />
      ))}
      {deleting && (
        <Review
          group={group}
          title={`Delete ${title}`}
          submit="Delete"
          danger
          wholeGroup
          send={(options) => api.commit(group, { ...options, owner, changes: [{ delete: key }] })}
          onCancel={() => setDeleting(false)}
          onDone={({ rollout }) => navigate(rollout ? rolloutUrl(group) : groupUrl(group))}
        />
      )}
      {trying && <TryRoute group={group} id={id} />}
      {kind === "ssl" && <AcmePanel group={group} id={id} revision={latest.revision} />}
      {description && <Serving group={group} of={description} />}
      {description?.example && <TrafficPanel group={group} of={key} />}
      <Members group={group} of={key} text={latest} refusals={allRefusals} />
      <div class="columns wide-first">
        <div class="stack">
          {published && !edited && <Published group={group} response={published} />}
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
          <Draft
            group={group}
            title="Definition"
            editing={{ key, base }}
            mentioned={[latest.key ?? key, ...(description?.uses ?? [])]}
            original={original}
            text={text}
            onInput={(text) => setDraft((draft) => ({ ...draft, text }))}
            restriction={restriction}
            blocked={outdated}
            onPublished={onPublished}
          />
          {(kind === "custom_plugin" || latest.text?.includes("serverless-")) && (
            <CodePanels group={group} kind={kind} id={id} revision={latest.revision} />
          )}
        </div>
        <div class="stack">
          <Panel title="Details">
            <Details group={group} text={latest} description={description} />
          </Panel>
          <OwnHistory group={group} of={key} />
        </div>
      </div>
    </>
  );
}

/** What keeps an object from serving as it should. */
function Findings({ group, of: { upstreams = [], notes = [] } }: { group: string; of: ObjectDescription }) {
  return (
    <>
      {upstreams
        .filter((upstream) => upstream.affected_data_planes)
        .map(({ cluster, title, health, affected_data_planes }) => (
          <Banner key={cluster} tone={toneOf(health)} actions={<a href={groupUrl(group, "/upstreams")}>Show the reports</a>}>
            The upstream of {title} {health === "HEALTH_DOWN" ? "has no healthy node" : "has nodes that are down"} on{" "}
            {plural(affected_data_planes, "data plane")}.
          </Banner>
        ))}
      {notes.map((note) => (
        <Banner key={note} tone="warn">
          {capitalize(note)}
        </Banner>
      ))}
    </>
  );
}
