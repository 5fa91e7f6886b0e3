// What doctor has found, with links to the objects, data planes and pages that it concerns.
import type { Diagnosis } from "../api/types";
import { plural } from "../format";
import { ObjectLink } from "../objects/ObjectLink";
import { groupViews, sections } from "../places";
import { dataPlaneUrl, groupUrl, pageUrl } from "../router";
import { Status } from "../ui/Status";
import { groupLink } from "./OnCall";

type Finding = NonNullable<Diagnosis["findings"]>[number];

export function Findings({ diagnosis: { findings = [] } }: { diagnosis: Diagnosis }) {
  const problems = findings.filter((finding) => finding.severity !== "SEVERITY_OK");
  const passed = findings.filter((finding) => finding.severity === "SEVERITY_OK");
  return (
    <ul class="list" aria-label="Findings">
      {problems.map((finding) => (
        <Problem key={`${finding.check} ${finding.group} ${finding.message}`} of={finding} />
      ))}
      <li>
        <details open={problems.length === 0}>
          <summary>
            <Status tone="ok">{plural(passed.length, "check")} passed</Status>
          </summary>
          <dl class="facts">
            {passed.map(({ check, message }) => (
              <div key={`${check} ${message}`}>
                <dt>{check}</dt>
                <dd>{message}</dd>
              </div>
            ))}
          </dl>
        </details>
      </li>
    </ul>
  );
}

function Problem({ of: finding }: { of: Finding }) {
  const { severity, check, group = "", message, objects = [], data_planes = [], console_page: page } = finding;
  const failure = severity === "SEVERITY_FAILURE";
  const subjects = [
    ...objects.map((key) => <ObjectLink key={`${key.kind}/${key.id}`} group={group} of={key} />),
    ...data_planes.map((id) => (
      <a key={id} href={dataPlaneUrl(group, id)}>
        {id}
      </a>
    )),
  ];
  return (
    <li>
      <div class="inline">
        <Status tone={failure ? "bad" : "warn"}>
          {failure ? "Failure" : "Warning"}: {check}
        </Status>
        {subjects}
        {group && (
          <span>
            {subjects.length > 0 && <span class="muted">in </span>}
            {groupLink(group)}
          </span>
        )}
      </div>
      <div>{message}</div>
      <p>
        <span class="muted">To do: {finding.console_action ?? finding.action}</span>{" "}
        {page && (
          <a href={group ? groupUrl(group, `/${page}`) : pageUrl(page)}>
            Go to {(group ? groupViews : sections).get(page)?.title}
          </a>
        )}
      </p>
    </li>
  );
}
