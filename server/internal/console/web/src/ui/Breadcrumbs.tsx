// Where the view is: its breadcrumbs, the title of the browser's tab, and its page of the manual.
import { useEffect } from "preact/hooks";
import { summaries } from "../api/live";
import { kinds } from "../objects";
import { groupViews, manualUrl, ownTitle, sections, tabPath } from "../places";
import { groupUrl, pageUrl, segments } from "../router";
import { GroupSwitcher } from "./GroupSwitcher";

interface Crumb {
  title: string;
  /** Absent for the view itself. */
  href?: string;
}

/** An object's id is never a crumb, since it may be derived. Its page names it. */
function locate([section = "", group, view = "objects", first, second]: string[]) {
  if (section !== "groups" || !group) {
    const place = sections.get(section);
    const above: Crumb[] = place?.below === undefined ? [] : [{ title: "Overview", href: pageUrl("") }];
    return { crumbs: [...above, { title: place?.title ?? ownTitle.value ?? "" }], manual: place?.manual };
  }
  const place = groupViews.get(view);
  const tab = place ? (place.below ?? view) : "objects";
  const kind = view === "objects" && first && second && Object.hasOwn(kinds, first) ? first : undefined;
  const own = ownTitle.value ?? (place?.below && place.title);
  const crumbs: Crumb[] = [
    { title: "Groups", href: pageUrl("") },
    { title: summaries.value?.get(group)?.group?.name ?? group, href: groupUrl(group) },
    { title: groupViews.get(tab)?.title ?? "", href: own || kind ? groupUrl(group, tabPath(tab)) : undefined },
    ...(kind ? [{ title: kinds[kind]?.title ?? kind, href: groupUrl(group, "", { kind }) }] : []),
    ...(own ? [{ title: own }] : []),
  ];
  return { crumbs, manual: kind ? `${place?.manual}#${kind}` : place?.manual, group, tab };
}

export function Breadcrumbs() {
  const { crumbs, group, tab } = locate(segments.value);
  const title = [crumbs.at(-1)?.title, group && crumbs[1]?.title, "muster"].filter(Boolean).join(" · ");
  useEffect(() => {
    document.title = title;
  }, [title]);
  return (
    <nav class={crumbs.length > 1 ? "crumbs" : "crumbs optional"} aria-label="Breadcrumb">
      <ol>
        {crumbs.map(({ title, href }, index) => (
          <li key={index}>
            {href ? <a href={href}>{title}</a> : <span aria-current="page">{title}</span>}
            {group && index === 1 && <GroupSwitcher current={group} tab={tabPath(tab)} />}
          </li>
        ))}
      </ol>
    </nav>
  );
}

export function ManualLink() {
  return (
    <a class="manual" href={manualUrl(locate(segments.value).manual ?? "docs/README.md")} target="_blank" rel="noopener">
      Manual
    </a>
  );
}
