/** Paths in the checkout. */
import { join } from "node:path";

/** The root of the checkout. */
export const CHECKOUT = join(import.meta.dirname, "..", "..");

/** The runtime that everything here is run and bundled with: Node 26 from the npm package, not the machine's own. */
export const NODE = join(CHECKOUT, "node_modules", ".bin", "node");

/** Receives one human-readable progress line. */
export type Progress = (line: string) => void;
