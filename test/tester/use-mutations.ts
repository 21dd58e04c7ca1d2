/**
 * One mutation for each "no" in the table of uses (src/model/volume/uses.ts), which turns it into a "yes". Without it, the script's second use is
 * refused. mutations.test.ts checks that none is missing.
 */
import type { Access } from "../../src/model/volume/uses.ts";
import type { Mutation } from "./mutations.ts";

/** The use that is held, the one that is wanted, and the kind of violation. */
export const REFUSED_USES: readonly (readonly [held: Access, wanted: Access, causes: string])[] = [
  ["read", "write", "shared file"],
  ["read", "replace", "file in use"],
  ["capture", "write", "shared file"],
  ["capture", "shared-write", "shared file"],
  ["write", "read", "shared file"],
  ["write", "write", "shared file"],
  ["write", "shared-write", "shared file"],
  ["write", "replace", "file in use"],
  ["shared-write", "write", "shared file"],
  ["shared-write", "replace", "file in use"],
  ["replace", "read", "file in use"],
  ["replace", "write", "file in use"],
  ["replace", "shared-write", "file in use"],
  ["replace", "keep", "file in use"],
  ["keep", "replace", "file in use"],
];

export const USE_MUTATIONS: Readonly<Record<string, Mutation>> = Object.fromEntries(
  REFUSED_USES.map(([held, wanted, causes]): [string, Mutation] => {
    const allow = `if (MUTATED && held.access === "${held}" && wanted.access === "${wanted}") return true; $&`;
    const edits = [["model/volume/uses.ts", "return CONDITIONS[COMPATIBILITY[", allow] as const];
    return [`a volume allows ${wanted} beside ${held}`, { edits, causes, script: `uses-beside-${held}.txt` }];
  }),
);
