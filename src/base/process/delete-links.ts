/** Deletes network interfaces quickly, however many there are. */
import { unavailable } from "../errors.ts";
import { formatList } from "../text/words.ts";
import { PRIVILEGES } from "./privileges.ts";
import { runProgram } from "./run.ts";

/** The kernel waits tens of milliseconds after each deletion, but only once for a whole group. Nothing else uses this number. */
const GROUP = 0x726f6f73;
const LIMITS = { what: "deleting network interfaces", timeoutMs: 10_000, maxBytes: 2 ** 24, package: "iproute2" };

let batch: { names: Set<string>; done: Promise<void> } | null = null;

/** Resolves once none of the interfaces exists. Calls in the same turn of the event loop share one run of `ip`. */
export function deleteLinks(names: readonly string[]): Promise<void> {
  if (batch === null) {
    const all = new Set<string>();
    const done = Promise.resolve().then(() => {
      batch = null;
      return deleteLinksIn([], [...all]);
    });
    batch = { names: all, done };
  }
  for (const name of names) batch.names.add(name);
  return batch.done;
}

/** @param enter a command prefix that enters a network namespace */
export async function deleteLinksIn(enter: readonly string[], names: readonly string[]): Promise<void> {
  const input = [...names.map((name) => `link set dev ${name} group ${GROUP}`), `link delete group ${GROUP}`, "link show", ""].join("\n");
  const options = { ...LIMITS, privileges: PRIVILEGES.killPath, enter, input, okExitCodes: [0, 1] };
  // A missing interface is an error for `ip`, so only the final list counts. It always includes `lo`.
  const { stdout, stderr } = await runProgram("ip", ["-force", "-brief", "-batch", "-"], options);
  const left = new Set(stdout.split("\n").map((line) => line.split(/[@ ]/, 1)[0]));
  if (!left.has("lo") || names.some((name) => left.has(name)))
    throw unavailable("program-failed", `failed to delete the network interfaces ${formatList(names)}: ${stderr.trim()}`);
}
