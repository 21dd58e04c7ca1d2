/**
 * A program is confined unless its caller names a row of src/base/process/privileges.ts. These checks keep that the only way around the jail,
 * for all of src/. The compiler checks that a row is used only for its own programs.
 */
import { PRIVILEGES } from "../../src/base/process/privileges.ts";
import { type Files, listImports } from "./checks.ts";

type Table = Readonly<Record<string, { usedIn: readonly string[] }>>;

const TABLE_PATH = "src/base/process/privileges.ts";

/** Each hands the result of `confine` to the operating system. */
const SPAWNERS = ["src/base/process/detached.ts", "src/base/process/interactive.ts", "src/base/process/run.ts"];

/** Other ways to start a program without naming a row, and the only files that may use them. */
const BYPASSES: readonly { pattern: RegExp; what: string; allowed: RegExp }[] = [
  { pattern: /\bexecve\b/, what: "execve", allowed: /^src\/base\/process\/self\.ts$/ },
  { pattern: /\/process\/interactive\.ts"/, what: "the user's terminal", allowed: /^src\/cli\// },
  { pattern: /\bgetBuiltinModule\b/, what: "a module that is not imported", allowed: /^$/ },
  { pattern: /\brunHostTool\b/, what: "the block drivers' row", allowed: /^src\/storage\/(?:block|lvm|lvm-thin|zfs)\// },
  { pattern: /\bstartKeeperUnit\b/, what: "the keeper's unit", allowed: /^src\/daemon\/(?:parts\/keeper|systemd\/systemd)\.ts$/ },
];

export function programFindings(files: Files, table: Table = PRIVILEGES): string[] {
  const sources = [...files].filter(([path]) => /^src\/.*\.tsx?$/.test(path) && path !== TABLE_PATH);
  const stale = Object.entries(table).flatMap(([row, { usedIn }]) =>
    usedIn
      .filter((path) => !listRows(files.get(`src/${path}`) ?? "").includes(row))
      .map((path) => `src/${path}: no longer uses PRIVILEGES.${row}`),
  );
  return [...sources.flatMap(([path, source]) => [...findBypasses(path, source), ...findUndeclaredUses(path, source, table)]), ...stale];
}

function findBypasses(path: string, source: string): string[] {
  const spawns = listImports(source).some(
    ({ specifier, typeOnly }) => !typeOnly && /^(?:node:)?(?:child_process|cluster)$/.test(specifier),
  );
  const isConfined = SPAWNERS.includes(path) && source.includes("confine(");
  return [
    ...(spawns && !isConfined ? [`${path}: starts a program outside the jail; use runProgram`] : []),
    ...BYPASSES.filter(({ pattern, allowed }) => pattern.test(source) && !allowed.test(path)).map(
      ({ what }) => `${path}: starts a program outside the jail, through ${what}; use runProgram`,
    ),
  ];
}

function findUndeclaredUses(path: string, source: string, table: Table): string[] {
  const code = source.replaceAll(/^import [^;]*;|\/\*\*[^]*?\*\//gm, (text) => (/PRIVILEGES as /.test(text) ? text : ""));
  const isHidden = /\bPRIVILEGES\b(?!\.\w)|\bas (?:unknown as )?(?:No)?Privileges\b/.test(code);
  const undeclared = listRows(source).filter((row) => table[row]?.usedIn.includes(path.slice("src/".length)) !== true);
  return [
    ...(isHidden ? [`${path}: name a row directly, as in PRIVILEGES.acmeClient`] : []),
    ...undeclared.map((row) => `${path}: may not use PRIVILEGES.${row}; declare what this program needs in ${TABLE_PATH}`),
  ];
}

/** A row's type grants nothing. */
function listRows(source: string): string[] {
  return [...new Set(source.match(/(?<=(?<!typeof )\bPRIVILEGES\.)\w+/g))];
}
