import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import { summaries } from "../api/live";
import { absoluteTime, command, every, listItem, number, rev } from "../format";
import { param, revisionUrl, withParams } from "../router";
import { GroupSelect, Search, Select } from "../ui/Filters";
import { Command, Empty, Header, Loaded, Panel } from "../ui/Page";
import { Pager } from "../ui/Pager";
import { Status } from "../ui/Status";
import { pageSize, Table } from "../ui/Table";

const pairs = (values: string[]) => values.map((value): [string, string] => [value, value]);

export function Audit() {
  const filters = { groups: param("group"), authors: param("author"), actions: param("action"), results: param("result") };
  const query = { ...filters, limit: pageSize, page_token: param("page") };
  const audit = useQuery([query], () => api.audit(query), { refresh: every(5), keep: true });
  const actions = new Set([
    "commit",
    "rollback",
    "reveal",
    "sign-in",
    ...(audit.data?.records ?? []).flatMap((r) => r.action ?? []),
  ]);
  return (
    <>
      <Header title="Audit" />
      <Panel>
        <div class="toolbar">
          <Search label="Author (exact name)" name="author" />
          <GroupSelect />
          <Select label="Action" name="action" options={pairs([...actions].sort())} />
          <Select label="Result" name="result" options={pairs(["ok", "refused", "failed"])} />
        </div>
        <Loaded query={audit}>
          {({ records, next_page_token }) =>
            records ? (
              <>
                <Table
                  label="Audit records"
                  rows={records.toReversed()}
                  id={(_, index) => `${index}`}
                  columns={[
                    { title: "Time", class: "line first", cell: ({ at = "" }) => <time dateTime={at}>{absoluteTime(at)}</time> },
                    { title: "Author", cell: ({ author }) => author && <a href={withParams({ author })}>{author}</a> },
                    { title: "Action", cell: ({ action, times = 1 }) => `${action}${times > 1 ? ` × ${number(times)}` : ""}` },
                    {
                      title: "Group",
                      cell: ({ group = "", revision }) => (
                        <>
                          {group}{" "}
                          {revision && summaries.value?.has(group) && <a href={revisionUrl(group, revision)}>{rev(revision)}</a>}
                        </>
                      ),
                    },
                    {
                      title: "Result",
                      cell: ({ result }) => (
                        <Status tone={result === "ok" ? "ok" : result === "failed" ? "warn" : "bad"}>{result}</Status>
                      ),
                    },
                    { title: "Address", class: "muted", cell: ({ address }) => address },
                    { title: "Detail", class: "text fill line", cell: ({ detail, display_detail }) => display_detail ?? detail },
                  ]}
                />
                <Pager shown={records.length} next={next_page_token} />
              </>
            ) : (
              <Empty title="No records match">Changes, sign-ins and refused calls appear here within a few seconds.</Empty>
            )
          }
        </Loaded>
      </Panel>
      <Command
        text={command(
          "audit",
          ["-g", filters.groups],
          ["--author", listItem(filters.authors)],
          ["--action", filters.actions],
          ["--result", filters.results],
        )}
      />
    </>
  );
}
