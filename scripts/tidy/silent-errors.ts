/** Finds handlers that do not look at their error. src/base/failures.ts has the ways to leave one unhandled. */
import { type Files, stripLiterals } from "./checks.ts";

const HELPERS = "src/base/failures.ts";

// A handler that only throws a clearer error is not silent.
const SILENT_HANDLERS = [
  /\bcatch\s*\{(?!\s*throw\b)/g,
  /\.catch\(\s*(?:async\s*)?\(\s*(?:_\w*[^)]*)?\)\s*(?::[^=]+)?=>(?!\s*\{\s*throw\b)/g,
  // The second argument of `then`.
  /\.then\((?:[^()]|\((?:[^()]|\([^()]*\))*\))*?,\s*\(\)\s*=>/g,
];

export function silentErrorFindings(files: Files): string[] {
  return [...files].flatMap(([path, source]) => {
    if (!/^src\/(?!gen\/).*\.tsx?$/.test(path)) return [];
    const code = stripLiterals(source);
    const offsets = SILENT_HANDLERS.flatMap((pattern) => [...code.matchAll(pattern)].map(({ index }) => index));
    for (const { index, 1: name } of code.matchAll(/\.catch\((\w+)\)/g))
      if (new RegExp(`(?:const ${name} = (?:async )?|function ${name})\\(\\)(?!: never)`).test(code) && path !== HELPERS)
        offsets.push(index);
    return offsets.map((offset) => `${path}:${code.slice(0, offset).split("\n").length}: the error is dropped; see src/base/failures.ts`);
  });
}
