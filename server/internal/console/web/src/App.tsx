// The frame of every view: top bar, navigation, and the banners about the connection.
import { effect, signal } from "@preact/signals";
import { useEffect, useErrorBoundary, useLayoutEffect, useRef, useState } from "preact/hooks";
import { useAction } from "./api/hooks";
import { root, token } from "./api/http";
import { asOf, connected, hasLeader, summaries } from "./api/live";
import { caller, sessionLost, signedIn, signInError, signOut } from "./api/session";
import { DataPlanes } from "./fleet/DataPlanes";
import { Topology } from "./fleet/Topology";
import { clockTime } from "./format";
import { GroupPage } from "./group/GroupPage";
import { NewGroup } from "./group/NewGroup";
import { Access } from "./pages/Access";
import { Audit } from "./pages/Audit";
import { NewTenant } from "./pages/NewTenant";
import { ObjectSearch } from "./pages/ObjectSearch";
import { Overview } from "./pages/Overview";
import { SignIn } from "./pages/SignIn";
import { sections } from "./places";
import { groupUrl, navigate, pageUrl, param, segments, url, withParams } from "./router";
import { Breadcrumbs, ManualLink } from "./ui/Breadcrumbs";
import { Banner, Empty, Failure, Header } from "./ui/Page";
import { Status } from "./ui/Status";

/** The entries of the navigation, each with the outline of its icon. */
const icons = {
  "": "M2 2h5v5H2zM9 2h5v5H9zM2 9h5v5H2zM9 9h5v5H9z",
  search: "M7 2.5a4.5 4.5 0 1 0 0 9 4.5 4.5 0 0 0 0-9zM10.5 10.5L14 14",
  "data-planes": "M2 2.5h12v4.5H2zM2 9h12v4.5H2zM4.5 4.75h1M4.5 11.25h1",
  topology: "M6 2h4v3.5H6zM1.5 10.5h4V14h-4zM10.5 10.5h4V14h-4zM8 5.5V8M3.5 10.5V8h9v2.5",
  access: "M3 7h10v7H3zM5 7V5a3 3 0 0 1 6 0v2M8 9.5v2",
  audit: "M3 2h10v12H3zM5.5 5h5M5.5 8h5M5.5 11h3",
};

const themeKey = "muster-console-theme";
const theme = signal(localStorage.getItem(themeKey));
effect(() => {
  document.documentElement.style.colorScheme = theme.value ?? "";
});

function toggleTheme() {
  const dark = theme.value ? theme.value === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  theme.value = dark ? "light" : "dark";
  localStorage.setItem(themeKey, theme.value);
}

function focusSearch(event: KeyboardEvent) {
  const typing = event
    .composedPath()
    .some((e) => e instanceof HTMLElement && e.matches("input, textarea, select, [contenteditable]"));
  const search = document.querySelector<HTMLInputElement>(
    document.querySelector("dialog[open]") ? "dialog input" : "input[type=search]",
  );
  if (event.key !== "/" || typing || !search) return;
  event.preventDefault();
  search.focus();
}

export function App() {
  return (
    <>
      {!signedIn.value && (!token.value || sessionLost.value || Boolean(signInError.value)) && <SignIn />}
      {caller.value && (
        <div hidden={!signedIn.value}>
          <Frame />
        </div>
      )}
    </>
  );
}

function Frame() {
  const [menu, setMenu] = useState(false);
  const leaving = useAction();
  const main = useRef<HTMLElement>(null);
  const { pathname } = url.value;
  const place = `${pathname} ${param("page")}`;
  const firstPlace = useRef<string | undefined>(place);
  useEffect(() => {
    if (place === firstPlace.current) return;
    firstPlace.current = undefined;
    setMenu(false);
    // A filter also leads to the first page, and keeps the focus.
    if (!document.activeElement?.matches("input, select")) main.current?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [place]);
  useEffect(() => {
    addEventListener("keydown", focusSearch);
    return () => removeEventListener("keydown", focusSearch);
  }, []);
  const time = asOf.value && clockTime(asOf.value);

  return (
    <div class="frame">
      <header class="top">
        <button type="button" class="skip" onClick={() => main.current?.focus()}>
          Skip to content
        </button>
        <button type="button" class="menu" aria-expanded={menu} onClick={() => setMenu(!menu)}>
          Menu
        </button>
        <a class="brand" href={pageUrl("")}>
          <img src={`${root}assets/icon.svg`} alt="" width={22} height={22} />
          muster
        </a>
        <Breadcrumbs />
        <ManualLink />
        {!connected.value ? <Status tone="warn">Not live</Status> : summaries.value && <Status tone="ok">Live</Status>}
        <span class="who">{caller.value?.name}</span>
        <button type="button" class="icon" aria-label="Switch between light and dark" onClick={toggleTheme}>
          <svg viewBox="0 0 16 16" aria-hidden="true">
            <path d="M13.5 9.5a5.8 5.8 0 1 1-7-7 5 5 0 0 0 7 7z" />
          </svg>
        </button>
        <button type="button" onClick={() => leaving.run(signOut)}>
          Sign out
        </button>
      </header>
      <Navigation open={menu} />
      <main ref={main} tabIndex={-1}>
        <Failure error={leaving.error} />
        {!connected.value && (
          <Banner tone="warn">
            The connection to the server is lost. {time && `This is the status as of ${time}.`} Retrying…
          </Banner>
        )}
        {connected.value && !hasLeader.value && (
          <Banner tone="warn">
            <strong>Read-only: this server has no leader.</strong> What you see may be out of date. Data planes keep serving their
            last configuration.
          </Banner>
        )}
        <View key={pathname} />
      </main>
    </div>
  );
}

function Navigation({ open }: { open: boolean }) {
  const [section = "", id] = segments.value;
  const group = section === "groups" && id ? summaries.value?.get(id)?.group : undefined;
  return (
    <nav class={open ? "side open" : "side"} aria-label="Main">
      {Object.entries(icons).map(([path, icon]) => [
        <a key={path} href={pageUrl(path)} aria-current={path === section ? "page" : undefined}>
          <svg viewBox="0 0 16 16" aria-hidden="true">
            <path d={icon} />
          </svg>
          {sections.get(path)?.title}
        </a>,
        path === "" && group && (
          <a key="group" href={groupUrl(group.id)} aria-current="true">
            <svg viewBox="0 0 16 16" aria-hidden="true">
              <path d="M5 2v7h8M10.5 6.5L13 9l-2.5 2.5" />
            </svg>
            <span>{group.name}</span>
          </a>
        ),
      ])}
      <a class="licences" href={`${root}assets/licenses.txt`} target="_blank" rel="noopener">
        Licences
      </a>
    </nav>
  );
}

/** Returns the URL with the group's id, if it has the group's name instead. */
function withGroupId(): string | undefined {
  const [section, inPath, ...rest] = segments.value;
  const name = section === "groups" ? inPath : param("group");
  if (!name || summaries.value?.has(name)) return undefined;
  const id = [...(summaries.value?.values() ?? [])].find(({ group }) => group?.name === name)?.group?.id;
  if (!id) return undefined;
  if (section !== "groups") return withParams({ group: id });
  return groupUrl(id, rest.map((segment) => `/${encodeURIComponent(segment)}`).join("")) + url.value.search;
}

function View() {
  const [error] = useErrorBoundary();
  const [section, id, ...rest] = segments.value;
  const canonical = withGroupId();
  useLayoutEffect(() => {
    if (canonical) navigate(canonical, { replace: true });
  }, [canonical]);
  if (error) return <Failure error={error} />;
  if (canonical) return null;
  if (section === "groups" && id) return <GroupPage id={id} path={rest} />;
  switch (section) {
    case undefined:
      return <Overview />;
    case "new-group":
      return <NewGroup />;
    case "new-tenant":
      return <NewTenant />;
    case "data-planes":
      return (
        <>
          <Header title="Data planes" />
          <DataPlanes group={param("group")} chooseGroup />
        </>
      );
    case "search":
      return <ObjectSearch />;
    case "topology":
      return <Topology />;
    case "access":
      return <Access />;
    case "audit":
      return <Audit />;
  }
  return (
    <>
      <Header title="Not found" />
      <Empty title="There is no such page" action={<a href={pageUrl("")}>Go to the overview</a>} />
    </>
  );
}
