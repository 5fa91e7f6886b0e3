// A curl command that sends a request through one of the group's data planes.
import { useState } from "preact/hooks";
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import { Code, hasCode } from "../api/http";
import { quote } from "../format";
import { healthVersionOf, summaryOf } from "../group/state";
import { groupUrl } from "../router";
import { Field, type Values, valuesOf } from "../ui/Form";
import { Banner, Command, Loaded, Panel } from "../ui/Page";
import { connectedOf } from "../ui/Status";
import { addUrl, useForms } from "./links";

interface Request {
  url: string;
  method?: string;
  /** The header in which it needs an API key. */
  keyHeader?: string;
}

/** The key is a variable of the shell, so that the command has no secret. */
function curl({ url, method = "GET", keyHeader }: Request, address: string): string {
  const header = keyHeader && (/^[\w-]+$/.test(keyHeader) ? `"${keyHeader}: $API_KEY"` : `${quote(`${keyHeader}: `)}"$API_KEY"`);
  return [
    "curl",
    method === "HEAD" ? "-I" : "-i",
    /[[\]{}]/.test(url) && "--globoff",
    !["GET", "HEAD"].includes(method) && `-X ${quote(method)}`,
    header && `-H ${header}`,
    `--connect-to ${quote(`::${address}`)}`,
    quote(url),
  ]
    .filter(Boolean)
    .join(" ");
}

export function TryIt({ group, request }: { group: string; request: Request }) {
  const secure = request.url.startsWith("https:");
  const [values, setValues] = useState<Values>({ https: secure ? "on" : undefined });
  const connected = connectedOf(summaryOf(group)?.data_planes);
  const planes = useQuery([group], () => api.dataPlanes(group, { states: "synced", page_size: 1 }), {
    refresh: summaryOf(group)?.data_planes?.synced,
  });
  const mayAddConsumer = useForms(group).includes("consumer");
  const url = values.https ? request.url.replace(/^http:(\/\/[^/]*?)(:\d+)?(?=\/)/, "https:$1") : request.url;
  // Data planes do not report their ports, so these are the defaults, or that of the route's listener.
  const port = url.match(/^\w+:\/\/[^/]*:(\d+)\//)?.[1] ?? (values.https ? 9443 : 9080);
  const host = planes.data?.data_planes?.[0]?.address?.match(/^(.+):\d+$/)?.[1] ?? "127.0.0.1";
  return (
    <Panel title="Try it">
      {connected === 0 && (
        <Banner tone="warn" actions={<a href={groupUrl(group, "/data-planes")}>Show the data planes</a>}>
          No data plane of this group is connected, so nothing serves this yet.
        </Banner>
      )}
      <form
        class="form"
        onSubmit={(event) => event.preventDefault()}
        onInput={({ currentTarget }) => setValues({ ...(secure && { https: "on" }), ...valuesOf(currentTarget) })}
      >
        <fieldset>
          <Field
            label="Address of a data plane"
            name="address"
            placeholder={`${host}:${port}`}
            hint="HOST:PORT, as your terminal reaches it or its load balancer."
          />
          {!secure && <Field label="Use HTTPS" name="https" type="checkbox" hint="The host needs a certificate." />}
        </fieldset>
        <Command
          label="Command that sends a request"
          text={curl({ ...request, url }, values.address?.trim() || `${host}:${port}`)}
        />
        {request.keyHeader && (
          <p>
            First set <code>API_KEY</code> to the key of a consumer.{" "}
            {mayAddConsumer && <a href={addUrl(group, "consumer")}>Add a consumer</a>}
          </p>
        )}
      </form>
    </Panel>
  );
}

/** Takes the request from the server's description of a route, which has its inherited hosts and plugins. */
export function TryRoute({ group, id }: { group: string; id: string }) {
  const described = useQuery([group, id], () => api.describeObject(group, "route", id), { refresh: healthVersionOf(group) });
  // This server may not have the revision yet.
  const pending = hasCode(described.error, Code.NotFound) && !described.data;
  return (
    <Loaded query={pending ? { ...described, error: undefined } : described}>
      {({ example: { url = "", method } = {}, plugins }) => {
        const guard = plugins?.find(({ name, skipped }) => name === "key-auth" && !skipped);
        const keyHeader = guard && `${(guard.config as Values | undefined)?.header ?? "apikey"}`;
        return <TryIt group={group} request={{ url, method, keyHeader }} />;
      }}
    </Loaded>
  );
}
