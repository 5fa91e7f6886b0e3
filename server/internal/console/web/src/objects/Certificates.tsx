// The names and expiry of certificates, as the server has read them.
import type { CertificateSummary } from "../api/types";
import { absoluteTime, relativeTime } from "../format";
import { Status } from "../ui/Status";

export function Certificate({ of: { names, issuer, algorithm, expires_at: end = "" } }: { of: CertificateSummary }) {
  const when = `${relativeTime(end)}, at ${absoluteTime(end)}`;
  return (
    <span>
      <strong>{names?.join(", ") ?? "No DNS names"}</strong>:{" "}
      {Date.parse(end) < Date.now() ? <Status tone="bad">expired</Status> : "expires"} {when}{" "}
      <span class="muted">
        ({algorithm}
        {issuer && `, issued by ${issuer}`})
      </span>
    </span>
  );
}

/** The certificates of an ssl on each side of a change; nothing if they read the same. */
export function CertificateChange({ before = [], after = [] }: { before?: CertificateSummary[]; after?: CertificateSummary[] }) {
  if (JSON.stringify(before) === JSON.stringify(after)) return null;
  const items = (side: string, certificates: CertificateSummary[]) =>
    certificates.map((certificate, index) => (
      <li key={`${side} ${index}`}>
        <span class="muted">{side}:</span> <Certificate of={certificate} />
      </li>
    ));
  return (
    <ul aria-label="Certificates">
      {items("Before", before)}
      {items("After", after)}
    </ul>
  );
}
