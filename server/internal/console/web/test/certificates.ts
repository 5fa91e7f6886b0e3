// Self-signed certificates, made by openssl.
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { Processes } from "./processes";

/** Returns the paths and the texts of a certificate and its key. */
export async function newCertificate(processes: Processes, file: string, names: string[], days = 90, algorithm = "ec") {
  const [certFile, keyFile] = [join(processes.dir, `${file}.crt`), join(processes.dir, `${file}.key`)];
  const newKey = algorithm === "ec" ? "ec -pkeyopt ec_paramgen_curve:P-256" : "rsa:2048";
  await processes.shell(
    `openssl req -x509 -newkey ${newKey} -nodes -days ${days} -subj /CN=${file} -out ${file}.crt -keyout ${file}.key ` +
      `-addext 'subjectAltName=${names.map((name) => `DNS:${name}`).join(",")}'`,
  );
  return { certFile, keyFile, cert: readFileSync(certFile, "utf8"), key: readFileSync(keyFile, "utf8") };
}
