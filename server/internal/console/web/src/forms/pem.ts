// Finds PEM blocks in what people paste or upload. The server parses them.

const blocks = (text: string, label: string) =>
  (text.match(new RegExp(`-----BEGIN (${label})-----[^]*?-----END \\1-----`, "g")) ?? []).map(
    (block) => `${block.replace(/\s*\n\s*/g, "\n")}\n`,
  );

/** Returns only the certificates, so that a private key in the same file never gets into a field that viewers can read. */
export const certificatesIn = (text = "") =>
  blocks(text, "CERTIFICATE")
    .filter((block) => !block.includes("PRIVATE KEY"))
    .join("") || undefined;

export const privateKeyIn = (text = ""): string | undefined => blocks(text, "[A-Z ]*PRIVATE KEY")[0];

/** Reads a file as UTF-8, or as UTF-16 if it has that byte order mark, as those from PowerShell do. */
export function readText(file: File): Promise<string> {
  return new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve(`${reader.result}`);
    reader.onerror = () => reject(new Error(`${file.name} cannot be read.`));
    reader.readAsText(file);
  });
}
