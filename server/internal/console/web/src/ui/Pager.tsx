// Links to the previous and the next page of a list. The page is the URL's parameter `page`.
import { number } from "../format";
import { navigate, param, withParams } from "../router";

interface Props {
  next?: string;
  /** The page before, and how many rows precede this one, if the list knows them. */
  previous?: string;
  offset?: number;
  shown: number;
  total?: number;
}

/** The pages that led to this one. They are kept in the browser's history, and so outlast a reload. */
type Trail = { page?: string; rows: number }[];

export function Pager({ next, previous, offset, shown, total }: Props) {
  const page = param("page");
  // A link from elsewhere to a later page has no trail.
  const trail: Trail | undefined = page ? history.state?.trail : [];
  const start = offset ?? trail?.reduce((sum, { rows }) => sum + rows, 0);
  if (!next && start === 0) return null;
  const all = total ?? (next || start === undefined ? undefined : start + shown);
  const rows = start === undefined ? number(shown) : `${number(start + 1)}–${number(start + shown)}`;
  const back = previous ?? trail?.at(-1)?.page;
  return (
    <nav class="pager" aria-label="Pages">
      <span class="muted">{shown > 0 && (all ? `${rows} of ${number(all)}` : start !== undefined && rows)}</span>
      <Step to={start !== 0 && { page: back, trail: previous ? [] : trail?.slice(0, -1) }}>
        {previous || trail ? "Previous" : "First page"}
      </Step>
      <Step to={Boolean(next) && { page: next, trail: trail && (previous ? [] : [...trail, { page, rows: shown }]) }}>Next</Step>
    </nav>
  );
}

function Step({ to, children }: { to: { page?: string; trail?: Trail } | false; children: string }) {
  if (!to) {
    return (
      <button type="button" disabled>
        {children}
      </button>
    );
  }
  const href = withParams({ page: to.page });
  function follow(event: MouseEvent) {
    if (!to || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
    event.preventDefault();
    // Until the new page has loaded, the old one still offers it.
    if (to.page !== param("page")) navigate(href, { state: { trail: to.trail } });
  }
  return (
    <a class="button" href={href} onClick={follow}>
      {children}
    </a>
  );
}
