// The forms that add a certificate and replace one.
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import * as api from "../api/calls";
import { useAction, useQuery } from "../api/hooks";
import type { CertificateSummary, ResourceKey, Ssl } from "../api/types";
import { type Body, bodyOf, kindOf, labelOf } from "../objects";
import { AcmePanel } from "../objects/Acme";
import { Certificate } from "../objects/Certificates";
import { Field, fieldError, type Values } from "../ui/Form";
import { Failure } from "../ui/Page";
import { OwnerField } from "./fields";
import { ObjectForm, type Outcome } from "./ObjectForm";
import { certificatesIn, privateKeyIn, readText } from "./pem";
import { ownedBy, readObject } from "./stored";
import { TryIt } from "./TryIt";
import { optionalList } from "./values";
import type { FormProps } from "./views";

const fields = { id: "names", snis: "names", acme: "issuer", cert: "cert", certs: "cert", key: "key", keys: "key" };

/** Far more than the server accepts, and little enough for a text field. */
const maxFileBytes = 1 << 20;

async function describe(group: string, ssl: Ssl): Promise<CertificateSummary[]> {
  const { descriptions } = await api.describe(group, [{ after: { ssl: { cert: ssl.cert, certs: ssl.certs } } }]);
  return descriptions?.[0]?.certificates_after ?? [];
}

/** Returns the certificate and key of a form. One file may have both. */
function pairOf({ cert: certText = "", key: keyText = "" }: Values) {
  const [cert, key] = [certificatesIn(certText), privateKeyIn(keyText.trim() ? keyText : certText)];
  if (!cert) throw fieldError("cert", "This has no certificate in PEM, which begins with -----BEGIN CERTIFICATE-----.");
  if (!key) throw fieldError("key", "This has no private key in PEM, which begins with a line like -----BEGIN PRIVATE KEY-----.");
  return { cert, key };
}

interface PemProps {
  label: string;
  name: string;
  hint: string;
  required?: boolean;
  children?: ComponentChildren;
}

/** A text field that a file can fill. */
function PemField({ children, ...field }: PemProps) {
  const reading = useAction();
  async function load(input: HTMLInputElement) {
    const [file] = input.files ?? [];
    const area = input.form?.elements.namedItem(field.name);
    if (!file || !(area instanceof HTMLTextAreaElement)) return;
    const text = file.size > maxFileBytes ? "" : await readText(file);
    if (!text.includes("-----BEGIN "))
      throw new Error(`${file.name} is not a PEM file of at most 1 MiB. Convert DER or PKCS #12 with openssl.`);
    area.value = text;
    area.dispatchEvent(new Event("input", { bubbles: true }));
  }
  return (
    <Field {...field} type="lines" rows={4}>
      <input
        type="file"
        aria-label={`${field.label} from a file`}
        onChange={({ currentTarget }) => reading.run(() => load(currentTarget))}
      />
      <Failure error={reading.error} />
      {children}
    </Field>
  );
}

/** The choice between PEM and an issuer, and the fields for PEM. */
function SourceFields({ group, values, acme = true }: { group: string; values: Values; acme?: boolean }) {
  const { data, error } = useQuery([group, acme], async () => (acme ? api.acmeNames(group) : undefined));
  const issuers = data?.issuers ?? [];
  const cert = certificatesIn(values.cert);
  const parsed = useQuery([group, cert], async () => (cert ? describe(group, { cert }) : undefined)).data;
  return (
    <>
      <Failure error={error} />
      {acme && (
        <Field
          label="Source"
          name="issuer"
          options={[["", "My own certificate"], ...issuers.map((name): [string, string] => [name, `ACME issuer ${name}`])]}
          hint={
            issuers.length > 0 || !data
              ? "With an issuer, the servers obtain and renew the certificates."
              : "For automatic certificates, an admin adds an ACME issuer for this group to the servers."
          }
        />
      )}
      {!values.issuer && (
        <>
          <PemField label="Certificate" name="cert" required hint="PEM, with its chain. Paste it, or choose a file.">
            <p aria-live="polite">
              {parsed && (parsed[0] ? <Certificate of={parsed[0]} /> : "This certificate cannot be read.")}
            </p>
          </PemField>
          <PemField label="Private key" name="key" hint="PEM, not encrypted. Leave it empty if the certificate's file has it." />
        </>
      )}
    </>
  );
}

function Result({ group, keys }: { group: string } & Outcome) {
  const id = keys.find((key) => kindOf(key) === "ssl")?.id;
  const { data } = useQuery([group, id], async () => (id ? api.object(group, "ssl", id, false) : undefined));
  const { snis = [], type } = bodyOf(data?.resource?.resource);
  if (!id || !data) return null;
  const host = snis.find((name) => name !== "*")?.replace("*", "example");
  return (
    <>
      <AcmePanel group={group} id={id} />
      {host && (type ?? "server") === "server" && <TryIt group={group} request={{ url: `https://${host}/` }} />}
    </>
  );
}

export function AddCertificate(props: FormProps) {
  const { group } = props;
  const [values, setValues] = useState<Values>({});
  async function propose(values: Values) {
    const pair = values.issuer ? undefined : pairOf(values);
    let snis = optionalList(values.names);
    if (pair && !snis) {
      const [parsed] = await describe(group, pair);
      if (!parsed) throw fieldError("cert", "This certificate cannot be read. It may be cut off.");
      if (!parsed.names) throw fieldError("names", "The certificate has no DNS names. List those that it is served for.");
      snis = parsed.names;
    }
    const source = pair ?? { acme: values.issuer };
    return { file: { ssls: [{ snis: snis ?? ["example.com"], labels: ownedBy(values.owner), ...source }] } };
  }
  return (
    <ObjectForm
      {...props}
      // The form offers only the group's issuers, so what an issuer refuses is a name.
      fields={{ ...fields, acme: "names" }}
      propose={propose}
      onChange={setValues}
      result={(outcome) => <Result group={group} {...outcome} />}
    >
      <SourceFields group={group} values={values} />
      <Field
        label="Names"
        name="names"
        required={Boolean(values.issuer)}
        placeholder="shop.example.com"
        hint={`The hosts that it is served for. ${values.issuer ? "They must lead to this group." : "Empty: those of the certificate."}`}
      />
      <OwnerField group={group} kind="ssl" />
    </ObjectForm>
  );
}

/** Returns an ssl with another certificate at one position, or with an issuer in place of all. */
function replaced(ssl: Ssl, values: Values): Ssl {
  if (values.issuer) return { ...ssl, cert: undefined, key: undefined, certs: undefined, keys: undefined, acme: values.issuer };
  if (!values.cert && !values.key) return ssl;
  const pair = pairOf(values);
  const index = Number(values.position ?? 0) - 1;
  if (index < 0) return { ...ssl, ...pair, acme: undefined };
  return { ...ssl, certs: ssl.certs?.with(index, pair.cert), keys: ssl.keys?.with(index, pair.key) };
}

export function ReplaceCertificate({ of, body, ...props }: Omit<FormProps, "title"> & { of: ResourceKey; body: Body }) {
  const { group } = props;
  const ssl: Ssl = body;
  const [values, setValues] = useState<Values>({});
  const current = useQuery([group, ssl.cert, ssl.certs], () => describe(group, ssl)).data;
  async function propose(values: Values) {
    const { body, editing } = await readObject<Ssl>(group, of);
    if (body.certs?.length !== ssl.certs?.length)
      throw new Error("Somebody has added or removed a certificate. Reload the page.");
    return { file: { ssls: [replaced(body, values)] }, editing };
  }
  const positions = [ssl.cert, ...(ssl.certs ?? [])].map((_, index): [string, string] => [
    `${index}`,
    `${index + 1}. ${current?.[index]?.algorithm ?? "certificate"}`,
  ]);
  return (
    <ObjectForm
      {...props}
      title={`Replace the certificate of ${labelOf(of)}`}
      fields={fields}
      propose={propose}
      onChange={setValues}
      result={(outcome) => <Result group={group} {...outcome} />}
    >
      {ssl.acme && <p>Now: from the ACME issuer {ssl.acme}</p>}
      {current?.map((certificate, index) => (
        <p key={index}>
          Now: <Certificate of={certificate} />
        </p>
      ))}
      {positions.length > 1 && !values.issuer && <Field label="Certificate to replace" name="position" options={positions} />}
      <SourceFields group={group} values={values} acme={ssl.type !== "client"} />
    </ObjectForm>
  );
}
