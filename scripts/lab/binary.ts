/** dist/roost, and whether it is what the sources say. */
import { globSync, statSync } from "node:fs";
import { join } from "node:path";
import { CHECKOUT } from "./paths.ts";

export const BINARY = join(CHECKOUT, "dist", "roost");

const MADE_OF = ["src/**/*.ts", "proto/**/*.proto", "scripts/bundle/*.ts", "scripts/bundle.ts", "package-lock.json", "pkg.config.json"];

/** `absent`, `stale` if anything that it is made of was changed after it was built, or `fresh`. */
export function binaryStatus(binary = BINARY, checkout = CHECKOUT): "absent" | "stale" | "fresh" {
  const builtMs = changedMs(binary);
  if (builtMs === null) return "absent";
  return globSync(MADE_OF, { cwd: checkout }).some((path) => (changedMs(join(checkout, path)) ?? 0) > builtMs) ? "stale" : "fresh";
}

function changedMs(path: string): number | null {
  return statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? null;
}
