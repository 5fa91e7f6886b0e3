// The forms for a service with its first route, and for a further route.
import { useState } from "preact/hooks";
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import { kindOf, labelOf } from "../objects";
import { findObjects } from "../objects/Named";
import { param } from "../router";
import { Field, fieldError, type Values } from "../ui/Form";
import { Loaded } from "../ui/Page";
import { OwnerField, ReferenceField } from "./fields";
import { ObjectForm, type Outcome } from "./ObjectForm";
import { ownedBy, resolve } from "./stored";
import { TryRoute } from "./TryIt";
import { listOf, optionalList, upstreamOf } from "./values";
import type { FormProps } from "./views";

const fields = {
  id: "name",
  name: "name",
  service_id: "service",
  hosts: "hosts",
  uris: "paths",
  methods: "methods",
  upstream: "nodes",
  plugins: "key",
};

const nameOf = ({ name }: Values) => (name || "example").trim();
const tlsOf = ({ sni, ca, unverified }: Values) =>
  sni || ca || unverified
    ? { sni: sni?.trim() || undefined, ca: ca || undefined, verify: unverified ? false : undefined }
    : undefined;
const nodesOf = (values: Values) =>
  listOf(values.nodes).length > 0 ? { ...upstreamOf("nodes", values.nodes), tls: tlsOf(values) } : undefined;
const pluginsOf = ({ key }: Values) => (key ? { "key-auth": { hide_credentials: true } } : undefined);

const matchOf = ({ paths, methods }: Values) => ({
  uris: paths ? listOf(paths) : ["/*"],
  methods: optionalList(methods?.toUpperCase()),
});

/**
 * Returns the id that a route gets in a file where it is nested in its service. A route outside of one would get an id
 * from its own name alone, which the routes of other services may have too.
 */
async function routeId(group: string, service: { id?: string; name?: string }, name: string) {
  const text = JSON.stringify({ services: [{ ...service, routes: [{ name, uris: ["/"] }] }] });
  const { changes, problems } = await api.checkText(group, text);
  if (!changes) throw fieldError("name", problems?.[0]?.message ?? "This is not a valid name.");
  return changes.find(({ put }) => put?.route)?.put?.route?.id;
}

function MatchFields({ hosts }: { hosts: string }) {
  return (
    <>
      <Field label="Hosts" name="hosts" placeholder="shop.example.com" hint={`Separate them with spaces or commas. ${hosts}`} />
      <Field
        label="Paths"
        name="paths"
        required
        initial="/*"
        hint="Each is exact, or a prefix with a trailing *, as in /cart /orders/*."
      />
      <Field label="Methods" name="methods" placeholder="GET POST" hint="Empty: all." />
    </>
  );
}

const nodesHint = "The servers that get the requests, as HOST:PORT or https://HOST:PORT.";

/** The field for nodes and, if they have TLS, those that say what their certificates must prove. */
function NodeFields(props: { hint: string; required?: boolean; placeholder?: string }) {
  const [secure, setSecure] = useState(false);
  return (
    <>
      <Field
        label="Nodes"
        name="nodes"
        {...props}
        onInput={({ currentTarget }) => setSecure(/s:\/\//.test(currentTarget.value))}
      />
      {secure && (
        <>
          <Field
            label="Name in their certificates"
            name="sni"
            hint="Needed for IP addresses. Empty: the nodes' names or the hosts."
          />
          <Field label="Their CA" name="ca" type="lines" hint="In PEM. Empty: the system CAs of the data planes." />
          <Field
            label="Accept any certificate"
            name="unverified"
            type="checkbox"
            hint="Whoever intercepts the connections can then read and change the requests."
          />
        </>
      )}
    </>
  );
}

const tryRoute =
  (group: string) =>
  ({ keys }: Outcome) => {
    const route = keys.find((key) => kindOf(key) === "route");
    return route && <TryRoute group={group} id={route.id ?? ""} />;
  };

export function AddService(props: FormProps) {
  const { group } = props;
  async function propose(values: Values) {
    const [name, labels] = [nameOf(values), ownedBy(values.owner)];
    // The server would accept a second service with this name under another id.
    if (values.name && (await findObjects(group, "service", name)).total)
      throw fieldError("name", "A service has this name already.");
    const service = { name, labels, hosts: optionalList(values.hosts), upstream: nodesOf(values), plugins: pluginsOf(values) };
    return { file: { services: [{ ...service, routes: [{ name, labels, ...matchOf(values) }] }] } };
  }
  return (
    <ObjectForm {...props} fields={fields} propose={propose} result={tryRoute(group)}>
      <Field label="Name" name="name" required placeholder="shop" />
      <MatchFields hosts="Empty: any host." />
      <NodeFields required placeholder="10.0.0.5:8080 10.0.0.6:8080" hint={nodesHint} />
      <Field
        label="Require an API key"
        name="key"
        type="checkbox"
        hint="Admits every consumer of the group, also on routes that you add later."
      />
      <OwnerField group={group} kind="service" />
    </ObjectForm>
  );
}

export function AddRoute(props: FormProps) {
  const { group } = props;
  const chosen = param("service");
  // The field shows the service's name, unless that is ambiguous.
  const initial = useQuery([group, chosen], async () => {
    const name = chosen && labelOf((await api.objectText(group, "service", chosen)).key ?? {});
    const [found, other] = name ? (await findObjects(group, "service", name)).choices : [];
    return (found?.key.id === chosen && !other ? name : chosen) ?? "";
  });
  async function propose(values: Values) {
    const service = values.service ? await resolve(group, "service", "service", values.service.trim()) : undefined;
    const name = nameOf(values);
    const route = {
      id: service && (await routeId(group, { id: service.key.id, name: service.name }, name)),
      name,
      labels: ownedBy(service?.owner),
      service_id: service?.key.id ?? "example",
      hosts: optionalList(values.hosts),
      ...matchOf(values),
      upstream: nodesOf(values),
      plugins: pluginsOf(values),
    };
    const namesakes = service ? (await findObjects(group, "route", name)).choices : [];
    if (values.name && namesakes.some(({ summary }) => summary?.parent?.id === service?.key.id))
      throw fieldError("name", "A route of this service has this name already.");
    return { file: { routes: [route] } };
  }
  return (
    <Loaded query={initial}>
      {(service) => (
        <ObjectForm {...props} fields={fields} propose={propose} result={tryRoute(group)}>
          <ReferenceField group={group} kind="service" label="Service" required initial={service} />
          <Field label="Name" name="name" required placeholder="orders" />
          <MatchFields hosts="Empty: those of the service." />
          <NodeFields hint={`${nodesHint} Empty: those of the service.`} />
          <Field
            label="Require an API key"
            name="key"
            type="checkbox"
            hint="If the service requires one, the route does so anyway."
          />
        </ObjectForm>
      )}
    </Loaded>
  );
}
