import type { Refusal } from "../api/types";
import { plural, rev } from "../format";
import { titleOf } from "../objects";
import { groupUrl, objectUrl, revisionUrl } from "../router";
import { Banner } from "../ui/Page";

/** Names what was refused, with links to the object, its author and its revision. */
export function RefusedObject({ group, refusal }: { group?: string; refusal: Refusal }) {
  const { objects: [key] = [], author, revision } = refusal;
  return (
    <>
      {key ? <a href={objectUrl(group, key)}>{titleOf(key)}</a> : <code>{refusal.resource_name}</code>}
      {author && (
        <>
          , changed by <a href={groupUrl(group, "/history", { q: author })}>{author}</a>
        </>
      )}
      {revision && (
        <>
          {" "}
          in <a href={revisionUrl(group, revision)}>{rev(revision)}</a>
        </>
      )}
    </>
  );
}

interface Props {
  group?: string;
  refusal?: Refusal;
  /** Absent on the page of one data plane. */
  count?: number;
  nameGroup?: boolean;
}

export function RefusalBanner({ group, refusal = {}, count, nameGroup }: Props) {
  return (
    <Banner tone="bad">
      {count ? (
        <a href={groupUrl(group, "/data-planes", { state: "nacked" })}>{plural(count, "data plane")}</a>
      ) : (
        "This data plane"
      )}
      {nameGroup && ` of ${group}`} {(count ?? 1) === 1 ? "refuses" : "refuse"} <RefusedObject group={group} refusal={refusal} />
      <div>
        <code>{refusal.detail}</code>
      </div>
    </Banner>
  );
}
