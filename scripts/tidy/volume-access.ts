/** A pool does not know what its files should be like. So other layers reach their data only through src/storage/open-volume.ts. */
import { type Files, stripLiterals } from "./checks.ts";

const SCOPE = /^src\/(?:agent|daemon)\//;
/** `listeners` are the API's. */
const UNCHECKED_CALL = /(?<!listeners)\.(?:attach|file|resize)(?:\?\.)?\(/g;

export function volumeAccessFindings(files: Files): string[] {
  return [...files].flatMap(([path, source]) =>
    SCOPE.test(path)
      ? [...stripLiterals(source).matchAll(UNCHECKED_CALL)].map(([call]) => `${path}: ${call}) skips the checks of storage/open-volume.ts`)
      : [],
  );
}
