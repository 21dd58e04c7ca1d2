/** A lab of two nodes in which a real Debian boots as `web1` on n2, with cloud-init and the guest agent. */
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import type { Test } from "tap";
import { ensureDebianGuest } from "../../scripts/guest/debian.ts";
import { waitFor } from "../../scripts/lab/lab.ts";
import { run } from "../../scripts/lab/run.ts";
import { clusterForTest, type VmRow } from "../support/real/e2e.ts";

const BOOT_MS = 20 * 60_000;
const STEP_MS = 5 * 60_000;

/** The VM has the key `ann`, and the cluster gives it the key `all`. The key `ben` is made, too. */
export async function debianGuest(t: Test) {
  const { imagePath } = await ensureDebianGuest((line) => t.comment(line));
  const cluster = await clusterForTest(t, "debian", 2);
  // The guest needs the processor more.
  await cluster.sampler.stop();
  const keyOf = (name: string): string => join(cluster.lab.base, name);
  for (const name of ["ann", "ben", "all"]) await run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", keyOf(name)]);
  const roost = (line: string, input = ""): Promise<string> => cluster.must(line.split(" "), { timeoutMs: STEP_MS, input });
  const ssh = async (command: string, key = "ann"): Promise<string> =>
    (await cluster.must(["vm", "ssh", "web1", "--timeout", "20m", "-i", keyOf(key), "--", command], { timeoutMs: BOOT_MS })).trim();
  const row = (): Promise<VmRow> => cluster.json<VmRow>(["vm", "show", "web1"]);
  const until = (what: string, is: () => Promise<unknown>): Promise<unknown> => waitFor(what, is, STEP_MS, { everyMs: 2_000 });
  /** An emulated guest on a busy machine can take longer than a guest agent may. */
  const patiently = (line: string, input = ""): Promise<unknown> => until(line, () => roost(line, input));
  await roost("settings set ha.claimMs 12s");
  await roost("settings set ha.killLeadMs 2500ms");
  await roost("settings set ha.freezeMs 10m");

  await cluster.must(["settings", "set", "vm.sshKeys", await readFile(`${keyOf("all")}.pub`, "utf8")]);
  await roost(`image import debian ${imagePath} --wait`);
  await roost(`vm create web1 --image debian --ssh-key ${keyOf("ann")}.pub --cpus 1 --node n2 --wait`);
  return { cluster, keyOf, roost, ssh, row, until, patiently };
}
