// The catalogue of plugins: a page of a group, and a dialog that adds one to the editor's text.
import type { ComponentChildren } from "preact";
import { useMemo, useRef, useState } from "preact/hooks";
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import type { PluginDescription, Schema, SchemaField } from "../api/types";
import { command, plural } from "../format";
import { manualUrl } from "../places";
import { param } from "../router";
import { Dialog } from "../ui/Dialog";
import type { Editor } from "../ui/editor";
import { Search, Select } from "../ui/Filters";
import { Command, Empty, Loaded, Panel } from "../ui/Page";
import { Table } from "../ui/Table";
import { versionOf } from "./state";

/** Returns the group's schema. It is the same object until a custom plugin changes. */
export function useSchema(group: string) {
  const known = useRef<Schema>(undefined);
  async function load() {
    const schema = await api.schema(group, known.current?.version);
    if (schema.objects) known.current = schema;
    return known.current ?? schema;
  }
  return useQuery([group], load, { refresh: versionOf(group) });
}

const wordOf = (kind = "") => kind.replaceAll("_", " ");
const summaryOfPlugin = ({ text = "" }: PluginDescription) => text.split(/(?<=\.)\s/, 1)[0];

/** Adds the spaces that people write to JSON, which is YAML too. */
const spaced = (json: string) => json.replace(/"(?:[^"\\]|\\.)*"|[:,]/g, (token) => (token.length > 1 ? token : `${token} `));

/** A plugin's field on a kind that can have it. */
interface Use {
  kind: string;
  field: SchemaField;
}

/** Returns the uses of all plugins by their names, on each kind or on one. */
function usesOf({ objects = [] }: Schema, only?: string): Map<string | undefined, Use[]> {
  const uses = new Map<string | undefined, Use[]>();
  for (const { plugins_of: kind, fields = [] } of objects) {
    if (!kind || (only && kind !== only)) continue;
    for (const field of fields) uses.set(field.name, [...(uses.get(field.name) ?? []), { kind, field }]);
  }
  return uses;
}

/** Lists the fields of an object and of those that it holds, under their paths. */
function flatten(schema: Schema, index?: number, path = ""): SchemaField[] {
  return (index ? (schema.objects?.[index]?.fields ?? []) : [])
    .filter(({ name }) => name !== "_meta")
    .flatMap((field) => [
      { ...field, name: path + field.name },
      ...flatten(schema, field.object, `${path}${field.name}.`),
      ...flatten(schema, field.items, `${path}${field.name}[].`),
    ]);
}

export function Plugins({ group }: { group: string }) {
  const schema = useSchema(group);
  const kinds = schema.data?.objects?.flatMap((object) => object.plugins_of ?? []) ?? [];
  return (
    <>
      <Panel>
        <div class="toolbar">
          <Search label="Search plugins" />
          <Select label="Place" name="on" options={kinds.map((kind) => [kind, wordOf(kind)])} />
          <span class="muted">To use one, open an object and choose Add a plugin.</span>
        </div>
        <Loaded query={schema}>{(data) => <Catalogue schema={data} search={param("q") ?? ""} kind={param("on")} />}</Loaded>
      </Panel>
      <Command text={command("plugin list", ["-g", group])} />
    </>
  );
}

export function AddPlugin({
  schema,
  editor,
  text,
  onClose,
}: {
  schema: Schema;
  editor: Editor;
  text: string;
  onClose: () => void;
}) {
  // Somebody else's change may replace an unedited text while the dialog is open.
  const places = useMemo(() => editor.places(schema, text), [schema, text]);
  const [chosen, setChosen] = useState(0);
  const [search, setSearch] = useState("");
  const place = places[chosen];
  const sections: Record<string, string> = { global_rule: "All requests, as a global rule", plugin_metadata: "Plugin metadata" };
  return (
    <Dialog title="Add a plugin" wide onClose={onClose}>
      {(close) =>
        place ? (
          <>
            <div class="toolbar">
              <input
                class="grow"
                aria-label="Search plugins"
                placeholder="Search plugins"
                value={search}
                onInput={(event) => setSearch(event.currentTarget.value)}
              />
              <label>
                Add to{" "}
                <select value={chosen} onChange={(event) => setChosen(Number(event.currentTarget.value))}>
                  {places.map(({ kind, name }, index) => (
                    <option key={index} value={index}>
                      {name ? `${wordOf(kind)} ${name}` : sections[kind]}
                    </option>
                  ))}
                </select>
              </label>
            </div>
            <Catalogue
              schema={schema}
              search={search}
              kind={place.kind}
              action={(field) =>
                place.has.includes(field.name ?? "") ? (
                  <span class="muted">In use</span>
                ) : (
                  <button
                    type="button"
                    aria-label={`Insert ${field.name}`}
                    onClick={() => {
                      close();
                      editor.apply(place.add(field));
                    }}
                  >
                    Insert
                  </button>
                )
              }
            />
          </>
        ) : (
          <Empty title="Nothing in the text takes plugins">Write a service, a route or a consumer first.</Empty>
        )
      }
    </Dialog>
  );
}

interface Props {
  schema: Schema;
  /** Only the plugins that this kind can have. */
  kind?: string;
  action?: (field: SchemaField) => ComponentChildren;
}

function Catalogue({ search, ...props }: Props & { search: string }) {
  const uses = useMemo(() => usesOf(props.schema, props.kind), [props.schema, props.kind]);
  const omitted = props.schema.omitted_plugins;
  const words = search.toLowerCase().split(" ");
  const has = (text = "") => words.every((word) => text.toLowerCase().includes(word));
  const rank = (plugin: PluginDescription) =>
    [plugin.name, summaryOfPlugin(plugin), `${plugin.name} ${plugin.text}`].findIndex(has);
  const found = (props.schema.plugins ?? [])
    .filter((plugin) => rank(plugin) >= 0 && uses.has(plugin.name))
    .sort((a, b) => rank(a) - rank(b));
  return (
    <>
      {omitted && <p class="toolbar muted">Not listed: {plural(omitted, "more custom plugin")}.</p>}
      {found.length === 0 ? (
        <Empty title="No plugin matches">Search by name, or by what it does.</Empty>
      ) : (
        <ul class="plugins" aria-label={plural(found.length, "plugin")}>
          {found.map((plugin) => (
            <Entry key={plugin.name} plugin={plugin} uses={uses.get(plugin.name) ?? []} {...props} />
          ))}
        </ul>
      )}
    </>
  );
}

function Entry({ plugin, schema, uses, action }: Props & { plugin: PluginDescription; uses: Use[] }) {
  const [open, setOpen] = useState(false);
  const { agent = "No" } = plugin;
  return (
    <li>
      <details onToggle={(event) => setOpen(event.currentTarget.open)}>
        <summary>
          <span class="name">{plugin.name}</span>
          <span class="muted">{summaryOfPlugin(plugin)}</span>
          {plugin.custom && <span class="tag">{plugin.owner ? `custom, for owner ${plugin.owner}` : "custom"}</span>}
          {agent !== "No" && <span class="tag">{agent === "Yes" ? "needs an agent" : "may need an agent"}</span>}
        </summary>
        {open && <Reference plugin={plugin} schema={schema} uses={uses} />}
      </details>
      {uses[0] && action?.(uses[0].field)}
    </li>
  );
}

function Reference({ plugin, schema, uses }: { plugin: PluginDescription; schema: Schema; uses: Use[] }) {
  const sections = new Map<string, { kinds: string[]; fields: SchemaField[]; example?: string }>();
  for (const { kind, field } of uses) {
    const fields = flatten(schema, field.object);
    const section = sections.get(JSON.stringify(fields)) ?? { kinds: [], fields, example: field.example };
    section.kinds.push(wordOf(kind));
    sections.set(JSON.stringify(fields), section);
  }
  return (
    <div class="reference">
      {plugin.text?.split("\n\n").map((paragraph) => (
        <p key={paragraph}>{paragraph}</p>
      ))}
      {plugin.custom && (
        <p>
          It is Lua code of this group, for objects {plugin.owner ? `of the owner ${plugin.owner}` : "without an owner"}. Envoy
          needs an agent.
        </p>
      )}
      {plugin.fields_omitted && (
        <p>
          The group's schemas are too large to list its fields. <code>{command("plugin show", plugin.name)}</code> prints them.
        </p>
      )}
      {plugin.agent && (
        <p>
          Envoy needs an agent: {plugin.agent.replaceAll("`", "")}.{" "}
          <a href={`${manualUrl("docs/reference/plugins.md")}#${plugin.name}`} target="_blank" rel="noopener">
            {plugin.name} in the manual
          </a>
        </p>
      )}
      {[...sections].map(([key, { kinds, fields, example }]) => (
        <div key={key} class="panel">
          <h3 class="toolbar">On a {kinds.join(", ").replace(/, (?!.*,)/, " or ")}</h3>
          {fields.length > 0 && (
            <Table
              label={`Fields of ${plugin.name} on a ${kinds[0]}`}
              rows={fields}
              id={({ name = "" }) => name}
              columns={[
                { title: "Field", cell: ({ name }) => <code>{name}</code> },
                { title: "Type", class: "muted", cell: ({ type }) => type },
                { title: "Default", class: "text muted", cell: (field) => (field.required ? "required" : field.default_value) },
                {
                  title: "Meaning",
                  class: "text fill line",
                  cell: ({ text, values }) => [text, values && ` Values: ${values}.`],
                },
              ]}
            />
          )}
          {example && <Command label={`Example of ${plugin.name}`} prompt={false} text={`${plugin.name}: ${spaced(example)}`} />}
        </div>
      ))}
    </div>
  );
}
