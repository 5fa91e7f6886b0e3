// The form that a URL names.
import type { ComponentChildren } from "preact";
import { useQuery } from "../api/hooks";
import { capitalize } from "../format";
import { useRestriction } from "../group/state";
import { keyFrom } from "../objects";
import { param } from "../router";
import { Empty, Loaded } from "../ui/Page";
import { AddCertificate, ReplaceCertificate } from "./Certificate";
import { AddConsumer, AddKey, RotateKey } from "./Consumer";
import { addTitle, addUrl, type FormKind, formNames, useFormRestrictions, useForms } from "./links";
import { AddRoute, AddService } from "./Service";
import { readObject } from "./stored";

/** What each form passes on to ObjectForm. */
export interface FormProps {
  group: string;
  title: string;
  restriction?: string;
  tabs?: ComponentChildren;
}

const forms = { service: AddService, route: AddRoute, consumer: AddConsumer, credential: AddKey, ssl: AddCertificate };

export function AddObject({ group, kind = "" }: { group: string; kind?: string }) {
  const restrictions = useFormRestrictions(group);
  const allowed = useForms(group);
  if (!Object.hasOwn(forms, kind)) return <Empty title="There is no such page" />;
  const chosen = kind as FormKind;
  const Chosen = forms[chosen];
  const tabs = allowed.length > 1 && (
    <nav class="actions" aria-label="Forms">
      {allowed.map((other) => (
        <a key={other} class="facet" href={addUrl(group, other)} aria-current={other === chosen ? "page" : undefined}>
          {capitalize(formNames[other])}
        </a>
      ))}
    </nav>
  );
  return <Chosen group={group} title={addTitle(chosen)} restriction={restrictions[chosen]} tabs={tabs} />;
}

export function ReplaceSecret({ group, kind = "" }: { group: string; kind?: string }) {
  const key = keyFrom(kind, param("id"));
  const stored = useQuery([group, key], () => readObject(group, key));
  const restriction = useRestriction(group, "write", kind, stored.data?.editing.base.owner);
  const Chosen = kind === "ssl" ? ReplaceCertificate : RotateKey;
  return (
    <Loaded query={stored}>
      {({ body, editing }) => <Chosen group={group} of={editing.base.key ?? key} body={body} restriction={restriction} />}
    </Loaded>
  );
}
