import type { CommitResponse } from "../api/types";
import { rev } from "../format";
import { rolloutUrl } from "../rollout/marks";
import { pageUrl } from "../router";
import { Banner, Warnings } from "../ui/Page";

/** Says what has become of a change, and where to follow it. */
export function Published({ group, response: { revision, rollout, warnings } }: { group: string; response: CommitResponse }) {
  return (
    <>
      {rollout ? (
        <Banner tone="ok" actions={<a href={rolloutUrl(group, rollout)}>Follow the rollout</a>}>
          Staged as {rev(revision)}. This only started a rollout: the change reaches all data planes if that finishes.
        </Banner>
      ) : (
        <Banner tone="ok" actions={<a href={pageUrl("topology", { group })}>Watch it spread</a>}>
          Published as {rev(revision)}.
        </Banner>
      )}
      <Warnings of={warnings} />
    </>
  );
}
