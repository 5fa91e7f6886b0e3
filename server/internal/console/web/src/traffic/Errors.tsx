// Errors and 4xx responses, by status and by who answered.
import { number } from "../format";
import { Status } from "../ui/Status";
import { Table } from "../ui/Table";
import { type Figures, percent } from "./figures";

interface Cause {
  status: string;
  responder: string;
  requests: number;
  error: boolean;
}

const responders: Record<string, string> = { RESPONDER_GATEWAY: "gateway", RESPONDER_APPLICATION: "application" };

/** Returns the errors or the 4xx responses, the most frequent first. Those that no data plane described are unknown. */
function causesOf(figures: Figures, error: boolean): Cause[] {
  const [total, counts = []] = error
    ? [figures.errors, figures.error_counts]
    : [figures.client_errors, figures.client_error_counts];
  const causes = counts.map(({ status, grpc_status, truncated, responder = "", requests }) => ({
    status: !status ? "no response" : grpc_status ? `gRPC ${grpc_status}` : `${status}${truncated ? " cut off" : ""}`,
    responder: status ? (responders[responder] ?? "unknown") : "nobody",
    requests: Number(requests),
    error,
  }));
  const rest = causes.reduce((left, { requests }) => left - requests, Number(total ?? 0));
  if (rest > 0) causes.push({ status: "unknown", responder: "unknown", requests: rest, error });
  return causes.sort((a, b) => b.requests - a.requests);
}

/** Describes the most frequent error, such as `503 by gateway`. */
export function mainError(figures: Figures = {}): string | undefined {
  const [cause] = causesOf(figures, true);
  return cause && (["unknown", "no response"].includes(cause.status) ? cause.status : `${cause.status} by ${cause.responder}`);
}

export function Errors({ of: figures }: { of: Figures }) {
  const causes = [...causesOf(figures, true), ...causesOf(figures, false)];
  if (causes.length === 0) return null;
  return (
    <>
      <Table
        label="Errors by status"
        rows={causes}
        id={(_, index) => `${index}`}
        columns={[
          {
            title: "Status",
            class: "traffic-status",
            cell: ({ status, error }) => (
              <Status tone={error ? "bad" : "off"}>{status === "unknown" && !error ? "4xx" : status}</Status>
            ),
          },
          { title: "Answered by", class: "traffic-name", cell: ({ responder }) => responder },
          { title: "Requests", class: "figure", cell: ({ requests }) => number(requests) },
          {
            title: "Share",
            class: "figure traffic-share",
            cell: ({ requests }) => percent((100 * requests) / Number(figures.requests)),
          },
        ]}
      />
      {causes.some(({ responder }) => responder === "unknown") && (
        <p class="traffic-note muted">Unknown: the data plane did not report this.</p>
      )}
    </>
  );
}
