/** A guest rewrites its memory faster than the migration's bandwidth limit lets it be sent. */
// @area migration
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { memoryGuestDisk } from "../../scripts/guest/memory.ts";
import { clusterForTest, guestDefinition } from "../support/real/e2e.ts";
import { labSkipReason } from "../support/real/lab.ts";

const MIGRATION_MS = 240_000;

t.setTimeout(600_000);
t.test("a migration that does not converge gives up, or finishes with a longer downtime", { skip: await labSkipReason() }, async (t) => {
  const cluster = await clusterForTest(t, "busy", 2);
  // Without KVM, QEMU 7.2 misses writes to pages that stay in its TLB, so the guest rewrites far more than fit there.
  await writeFile(join(cluster.lab.sharedDir, "memory.img"), memoryGuestDisk(48, 40));
  await cluster.must(["vm", "create", "-f", "-", "--wait"], {
    input: guestDefinition("busy", "shared/memory.img").replace("16MiB", "64MiB"),
  });
  const { node } = await cluster.vm("busy");
  const settings = { migrateMibps: "8", migrateDowntimeMs: "10ms", migrateMaxDowntimeMs: "20ms", migrateThrottleTimeoutMs: "10s" };
  for (const [key, value] of Object.entries(settings)) await cluster.must(["settings", "set", `vm.${key}`, value]);

  const failed = await cluster.roost(["vm", "migrate", "busy", "--wait"], { timeoutMs: MIGRATION_MS });
  t.match(failed.stdout + failed.stderr, /guest throttled by \d+%[^]*did not converge.*up to 20ms/);
  await cluster.until("the VM to run on", ["busy"], (vm) => vm.state === "running" && vm.node === node);

  await cluster.must(["settings", "set", "vm.migrateMaxDowntimeMs", "8s"]);
  await cluster.must(["settings", "reset", "vm.migrateThrottleTimeoutMs"]);
  await cluster.must(["vm", "migrate", "busy", "--wait"], { timeoutMs: MIGRATION_MS });
  t.not((await cluster.vm("busy")).node, node);
  t.match(await cluster.logs(), /raising its downtime.*"downtimeMs":40/);
});
