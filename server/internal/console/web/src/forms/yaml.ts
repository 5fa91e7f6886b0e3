// Loaded only when a form is submitted, to keep the library out of the first download.
import { dump } from "js-yaml";

/** Returns a file's content as YAML, without the fields that are undefined. */
export const toYaml = (file: object) => dump(file, { skipInvalid: true, noRefs: true, lineWidth: -1 });
