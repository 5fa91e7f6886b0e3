import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import type { Refusal, RefusalCount } from "../api/types";
import { plural, rev } from "../format";
import { summaryOf } from "../group/state";
import { titleOf } from "../objects";
import { groupUrl, objectUrl, pageUrl, revisionUrl } from "../router";
import { Banner } from "../ui/Page";

/** Returns what a group's data planes refuse. Its summary has only the first few. */
export function useRefusals(group: string): RefusalCount[] {
  const { refusals = [], refused_objects = 0 } = summaryOf(group) ?? {};
  const cut = refused_objects > refusals.length;
  const load = async () => (cut ? (await api.dataPlanes(group, { facets: true, page_size: 1 })).facets?.refusals : undefined);
  return useQuery([group, cut], load, { refresh: cut && summaryOf(group) }).data ?? refusals;
}

const mostBanners = 3;

/** Shows the first refusals, and the others on request. `total` also counts those that are not in the list. */
export function RefusalBanners({ of = [], total = 0, nameGroup }: { of?: RefusalCount[]; total?: number; nameGroup?: boolean }) {
  const banners = of.map(({ group, refusal, data_planes }, index) => (
    <RefusalBanner key={index} group={group} refusal={refusal} count={data_planes} nameGroup={nameGroup} />
  ));
  const more = Math.max(total, of.length) - mostBanners;
  return (
    <>
      {banners.slice(0, mostBanners)}
      {more > 0 && (
        <details>
          <summary>{plural(more, "more refused object")}</summary>
          <div class="stack">
            {banners.slice(mostBanners)}
            {total > of.length && <a href={pageUrl("data-planes", { state: "nacked" })}>See the others with their data planes</a>}
          </div>
        </details>
      )}
    </>
  );
}

/** Names what was refused, with links to the object, its author and its revision. */
export function RefusedObject({ group, refusal }: { group?: string; refusal: Refusal }) {
  const { objects: [key] = [], author, revision } = refusal;
  return (
    <>
      {key ? (
        <a href={objectUrl(group, key)}>{titleOf(key)}</a>
      ) : (
        <code>{refusal.resource_display_name ?? refusal.resource_name}</code>
      )}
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
