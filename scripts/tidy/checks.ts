/**
 * Repository checks that no linter rule covers, as pure functions from file contents to findings. test/tidy.test.ts tests them on
 * sample input and then runs them on the repository.
 */
import { posix } from "node:path";
import { DERIVED_TYPE_IMPORTS, IMPURE_GLOBALS, isPure, visibleFrom } from "./layers.ts";

/** Text by path relative to the repository, with forward slashes. */
export type Files = ReadonlyMap<string, string>;

export interface Import {
  specifier: string;
  /** True for `import type` and `export type`, which are erased at runtime. */
  typeOnly: boolean;
  /** True for `import()` and `require()`, which load only when executed. */
  lazy: boolean;
}

/** Longest a hand-written source file may be, in lines. */
export const MAX_LINES = 600;

/** Every module a source names, by static and dynamic imports and re-exports. */
export function listImports(source: string): Import[] {
  const found: Import[] = [];
  for (const match of source.matchAll(/^\s*(?:import|export)\s+(type\s+)?(?:[^"'`;()]*?\sfrom\s+)?["']([^"'\n]+)["']/gm)) {
    found.push({ specifier: match[2] ?? "", typeOnly: match[1] !== undefined, lazy: false });
  }
  for (const match of source.matchAll(/\b(?:import|require)\(\s*["']([^"'\n]+)["']\s*[),]/g))
    found.push({ specifier: match[1] ?? "", typeOnly: false, lazy: true });
  return found;
}

/** The source file an import names, or undefined for a package or a node: module. */
export function resolveImport(from: string, specifier: string): string | undefined {
  return specifier.startsWith(".") ? posix.normalize(posix.join(posix.dirname(from), specifier)) : undefined;
}

/** Imports that go sideways or up, and directories of src that are in no layer. */
export function layerFindings(files: Files): string[] {
  const findings: string[] = [];
  for (const [path, source] of files) {
    const folder = folderOf(path);
    if (folder === undefined) continue;
    const visible = visibleFrom(folder);
    if (visible === undefined) {
      findings.push(`${path}: src/${folder} is not assigned to a layer (scripts/tidy/layers.ts)`);
      continue;
    }
    for (const { specifier } of listImports(source)) {
      const target = resolveImport(path, specifier);
      if (target === undefined) continue;
      const module = folderOf(target);
      if (!target.startsWith("src/")) findings.push(`${path}: imports ${specifier}, outside src`);
      else if (module === undefined) findings.push(`${path}: imports ${specifier}, the top layer`);
      else if (module !== folder && !visible.includes(module))
        findings.push(`${path}: ${folder} may not import from ${module} (${specifier})`);
    }
  }
  return findings;
}

/** Returns the top-level directory under src, or undefined for main.ts, handlers.ts and files outside src. */
function folderOf(path: string): string | undefined {
  const match = /^src\/([^/]+)\//.exec(path);
  return match?.[1];
}

/** Does not match fields with these names, such as `{ async: true }` or `ready.async`. */
const ASYNC = /(?<![.\w$])(?:async(?=\s*[(*]|\s+[\w$#])|await(?=\s*[([`]|\s+[\w$]))/;
/** Matches `...process.env` and `a ? Date : b`, but not the fields `a.process` and `{ process: 1 }`. */
const IMPURE_WORDS = new RegExp(`(?<![\\w$]|(?<!\\.)\\.)(${IMPURE_GLOBALS.join("|")})(?![\\w$:])`);

/** Import cycles in src/model. The linter finds those that exist at run time, anywhere. */
export function cycleFindings(files: Files): string[] {
  const findings: string[] = [];
  const visited = new Set<string>();
  const visit = (path: string, trail: readonly string[]): void => {
    if (trail.includes(path)) findings.push([...trail.slice(trail.indexOf(path)), path].join(" → "));
    if (visited.has(path) || !path.startsWith("src/model/")) return;
    visited.add(path);
    for (const { specifier, typeOnly } of listImports(files.get(path) ?? "")) {
      const target = resolveImport(path, specifier) ?? "";
      const isDerived = typeOnly && DERIVED_TYPE_IMPORTS.some(({ from, to }) => path.startsWith(from) && target.startsWith(to));
      if (!isDerived) visit(target, [...trail, path]);
    }
  };
  for (const path of files.keys()) visit(path, []);
  return findings;
}

/** Finds clocks, randomness, side effects, async and node: imports (including transitive ones) in pure modules. */
export function purityFindings(files: Files): string[] {
  const findings: string[] = [];
  for (const [path, source] of files) {
    if (!path.startsWith("src/") || !isPure(path.slice("src/".length))) continue;
    const code = stripLiterals(source).split("\n");
    for (const [index, line] of code.entries()) {
      const word = ASYNC.exec(line)?.[0] ?? IMPURE_WORDS.exec(line)?.[1] ?? /\bMath\.random\b/.exec(line)?.[0];
      if (word !== undefined) findings.push(`${path}:${index + 1}: ${word} in a pure module`);
    }
    for (const module of nodeModulesReached(files, path)) findings.push(`${path}: reaches ${module} in a pure module`);
  }
  return findings;
}

/** Lists the node: modules that `entry` loads at runtime, each with its importer. */
function nodeModulesReached(files: Files, entry: string): string[] {
  const reached: string[] = [];
  const seen = new Set([entry]);
  for (const path of seen) {
    for (const { specifier, typeOnly } of listImports(files.get(path) ?? "")) {
      if (typeOnly) continue;
      if (specifier.startsWith("node:")) reached.push(path === entry ? specifier : `${specifier} (by ${path})`);
      const target = resolveImport(path, specifier);
      if (target !== undefined) seen.add(target);
    }
  }
  return reached;
}

/** Lists the packages that `entry` loads eagerly, each with its importer. Short-lived or small processes must avoid that cost. */
export function eagerPackages(files: Files, entry: string): string[] {
  const found: string[] = [];
  const seen = new Set([entry]);
  for (const path of seen) {
    for (const { specifier, typeOnly, lazy } of listImports(files.get(path) ?? "")) {
      if (typeOnly || lazy || specifier.startsWith("node:")) continue;
      const target = resolveImport(path, specifier);
      if (target === undefined) found.push(`${specifier} (by ${path})`);
      else seen.add(target);
    }
  }
  return found;
}

/** The code with comments and literal texts blanked out, line numbers kept; code inside `${}` stays. */
export function stripLiterals(source: string): string {
  let out = "";
  let at = 0;
  /** Open `${` of templates, each with its count of open braces. */
  const templates: number[] = [];
  const blank = (end: number): void => {
    out += source.slice(at, end).replace(/[^\n]/g, " ");
    at = end;
  };
  const template = (start: number): void => {
    let end = start;
    while (end < source.length && source[end] !== "`" && !source.startsWith("${", end)) end += source[end] === "\\" ? 2 : 1;
    if (source.startsWith("${", end)) {
      templates.push(0);
      blank(end + 2);
    } else blank(end + 1);
  };
  while (at < source.length) {
    const char = source[at] ?? "";
    if (source.startsWith("//", at)) blank(endOf(source, "\n", at));
    else if (source.startsWith("/*", at)) blank(endOf(source, "*/", at) + 2);
    else if (char === '"' || char === "'") {
      let end = at + 1;
      while (end < source.length && source[end] !== char && source[end] !== "\n") end += source[end] === "\\" ? 2 : 1;
      blank(end + 1);
    } else if (char === "`") template(at + 1);
    else if (char === "}" && templates.at(-1) === 0) {
      templates.pop();
      template(at + 1);
    } else {
      if (templates.length > 0 && char === "{") templates.push((templates.pop() ?? 0) + 1);
      if (templates.length > 0 && char === "}") templates.push((templates.pop() ?? 0) - 1);
      out += char;
      at += 1;
    }
  }
  return out;
}

function endOf(source: string, mark: string, from: number): number {
  const end = source.indexOf(mark, from);
  return end < 0 ? source.length : end;
}

export function isGenerated(path: string): boolean {
  return path.startsWith("src/gen/") || path.endsWith(".gen.ts");
}

/** Finds hand-written source files that exceed the line limit. */
export function sizeFindings(files: Files): string[] {
  return [...files]
    .filter(([path]) => path.endsWith(".ts") && !isGenerated(path))
    .map(([path, source]) => ({ path, lines: source.split("\n").length - 1 }))
    .filter(({ lines }) => lines > MAX_LINES)
    .map(({ path, lines }) => `${path}: ${lines} lines, more than ${MAX_LINES}`);
}

/** Finds broken relative links and images in Markdown. `exists` takes a path relative to the repository. */
export function linkFindings(files: Files, exists: (path: string) => boolean): string[] {
  const findings: string[] = [];
  for (const [path, text] of files) {
    if (!path.endsWith(".md")) continue;
    const prose = text.replace(/^```[\s\S]*?^```/gm, "").replace(/`[^`\n]*`/g, "");
    for (const match of prose.matchAll(/\]\(([^()\s]+)(?:\s+"[^"]*")?\)/g)) {
      const link = (match[1] ?? "").split("#")[0] ?? "";
      if (link === "" || /^[a-z][a-z0-9+.-]*:/i.test(link)) continue;
      const target = posix.normalize(posix.join(posix.dirname(path), decodeURIComponent(link)));
      if (target.startsWith("..") || !exists(target)) findings.push(`${path}: broken link ${link}`);
    }
  }
  return findings;
}

// The patterns are split so that this file does not match them.
const FORBIDDEN: readonly { pattern: RegExp; what: string; only?: RegExp }[] = [
  { pattern: new RegExp("/wo" + "rk/"), what: "a machine-specific path" },
  {
    pattern: /\b(?:API|BEY|CLU|CON|ECO|HA|HOST|IF|LIM|NET|OBS|RAFT|SCH|SEC|STA|STO|TSK|USR|VDC|VM|WEB)-\d+\b/,
    what: "a requirement id that this repository does not define: state the reason, or link to docs/",
  },
  { pattern: /(?<![\w}.])\/(?:home|root|Users)\/[a-z]+\/[a-z]/i, what: "a machine-specific path" },
  {
    pattern: /\b(?:artifac[t]ory|verdacc[i]o|npmmirr[o]r)\b|\bregistry\.(?!example\.org\b)[a-z0-9-]+\.[a-z]+/i,
    what: "a package registry's host",
  },
  { pattern: new RegExp("\\.on" + "ly\\(|\\bonly: true"), what: "a focused test, which skips the others", only: /^test\// },
  {
    pattern: new RegExp("\\.(?:sk" + 'ip|todo)\\(|\\b(?:skip|todo): true|\\btest\\(.*\\b(?:skip|todo): "'),
    what: "a test that never runs",
    only: /^test\//,
  },
  {
    pattern: /from "node:https"|\bawait fetch\(/,
    what: "an HTTP client of its own (src/base/http.ts)",
    only: /^src\/(?!base\/http\.ts|ui\/|compat\/)/,
  },
  {
    pattern: /\.peerId - \w+\./,
    what: "nodes that are ranked by hand (src/model/node/choose.ts)",
    only: /^src\/(?:model|state|controllers|agent|api)\/(?!node\/(?:choose|node)\.ts|network\/network\.ts)/,
  },
  {
    pattern: /^(?!import \{ (?:mirrorMembership|recordAudit|requireSupportedLevel) \}).* from "\.\/(?!requests\/)[\w-]+\//,
    what: "a feature that could reject any command: add an applier, a reaction or a limit instead",
    only: /^src\/state\/apply\.ts$/,
  },
  {
    pattern: /^\s*(?:const|let) \[[^=.]*,[^=.]*\](?:: \[.*\])? = \[(?:$|(?:(?!\.\.\.|\]\.).)*\](?: as const)?;$)/,
    what: "declarations packed into a tuple: declare each by itself",
    only: /\.tsx?$/,
  },
  {
    pattern: /from "\.\.\/\.\.\/api\//,
    what: "a controller that calls up into the API: move what it needs to a lower layer",
    only: /^src\/daemon\/parts\/leader\.ts$/,
  },
  { pattern: /\bclaim: null\b/, what: "a claim that ends without a proof (src/model/ha/claim.ts)", only: /^src\/state\// },
];

/** Words that may not be in the repository. */
export function wordFindings(files: Files): string[] {
  const findings: string[] = [];
  for (const [path, text] of files) {
    for (const { pattern, what, only } of FORBIDDEN) {
      if (only !== undefined && !only.test(path)) continue;
      const line = text.split("\n").findIndex((candidate) => pattern.test(candidate));
      if (line >= 0) findings.push(`${path}:${line + 1}: ${what}`);
    }
  }
  return findings;
}

/** Source files under src that no entry reaches. */
export function deadFindings(files: Files, entries: readonly string[]): string[] {
  const missing = entries.filter((entry) => !files.has(entry)).map((entry) => `${entry}: entry point does not exist`);
  const seen = new Set(entries);
  for (const path of seen) {
    for (const { specifier } of listImports(files.get(path) ?? "")) {
      const target = resolveImport(path, specifier);
      if (target !== undefined) seen.add(target);
    }
  }
  const dead = [...files.keys()].filter(
    (path) => path.startsWith("src/") && path.endsWith(".ts") && !path.startsWith("src/gen/") && !seen.has(path),
  );
  return [...missing, ...dead.map((path) => `${path}: not reachable from any entry point`)];
}
