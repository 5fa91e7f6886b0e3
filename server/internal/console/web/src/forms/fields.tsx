// The fields that several forms have.
import { useId, useState } from "preact/hooks";
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import { caller } from "../api/session";
import { keyOf } from "../objects";
import { Field } from "../ui/Form";
import { Failure } from "../ui/Page";

/** Offers the owners that the caller's grants list for this group. Without any, it is nothing. */
export function OwnerField({ group, kind }: { group: string; kind: string }) {
  const listed = [...new Set(caller.value?.grants?.flatMap(({ owners = [] }) => owners))];
  const { data: owners, error } = useQuery([group, kind, listed], async () => {
    const permissions = await Promise.all(listed.map((owner) => api.canI("write", kind, group, owner)));
    return listed.filter((_, index) => permissions[index]?.allowed);
  });
  if (listed.length === 0 || owners?.length === 0) return null;
  // A required field without a value keeps the form from being sent without its owner.
  if (!owners)
    return (
      <Field key="pending" label="Owner" name="owner" required options={[["", error ? "Unknown" : "Loading…"]]}>
        <Failure error={error} />
      </Field>
    );
  return (
    <Field
      label="Owner"
      name="owner"
      options={[...owners.map((owner): [string, string] => [owner, owner]), ["", "None"]]}
      hint="Other editors of the group cannot change what has an owner."
    />
  );
}

interface ReferenceProps {
  group: string;
  kind: string;
  label: string;
  initial?: string;
  required?: boolean;
  hint?: string;
}

/** The name of a stored object, with suggestions for what has been typed. The field is named after the kind. */
export function ReferenceField({ group, kind, ...field }: ReferenceProps) {
  const id = useId();
  const [search, setSearch] = useState("");
  const query = { kinds: kind, search: search || undefined, order: "name", page_size: 20 };
  const { data } = useQuery([group, query], () => api.resources(group, query), { keep: true });
  return (
    <div onInput={({ target }) => setSearch((target as HTMLInputElement).value)}>
      <Field name={kind} list={id} {...field} />
      <datalist id={id}>
        {data?.resources?.map(({ resource, display_name }) => (
          <option key={keyOf(resource).id} value={display_name ?? keyOf(resource).id} />
        ))}
      </datalist>
    </div>
  );
}
