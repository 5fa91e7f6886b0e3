// The Lua of an object, with the line numbers that errors name.
import * as api from "../api/calls";
import { useQuery } from "../api/hooks";
import { sourcesOf } from "../objects";
import { Failure, Panel } from "../ui/Page";

export function CodePanels({ group, kind, id, revision }: { group: string; kind: string; id: string; revision?: string }) {
  const { data, error } = useQuery([group, kind, id], () => api.object(group, kind, id), { refresh: revision });
  return (
    <>
      <Failure error={error} />
      {Object.entries(sourcesOf(data?.resource?.resource)).map(([path, source]) => (
        <Panel key={path} title={path === "source" ? "Code" : `Code of ${path.replace("plugins.", "")}`}>
          <ol class="code" aria-label={`Lines of ${path}`}>
            {source
              .replace(/\r?\n$/, "")
              .split(/\r\n?|\n/)
              .map((line, index) => (
                <li key={index}>{line}</li>
              ))}
          </ol>
        </Panel>
      ))}
    </>
  );
}
