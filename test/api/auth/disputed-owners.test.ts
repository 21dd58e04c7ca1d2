/** After a state restore, the state may name an earlier owner, or an earlier file, until an admin has taken the pools' records over. */
import t from "tap";
import type { UserIdentity } from "../../../src/api/auth/authenticate.ts";
import { scopeStore } from "../../../src/api/auth/vdc-scope.ts";
import type { CommandLog } from "../../state/log.ts";
import { CHANGES, cluster, finish, restore, search, stop } from "../../state/recovery/support.ts";
import { createVdc } from "../../support/cluster/commands.ts";
import { MemoryStore } from "../../support/cluster/memory-store.ts";
import { STORE_ID, storeBackup } from "../../support/fakes/stored-backups.ts";

/** How many VMs, volumes, snapshots and backups an admin of this vdc sees. */
function countVisible({ state }: CommandLog, vdc: string): number[] {
  const identity = { kind: "user", name: vdc, grants: { vdcs: { [vdc]: "admin" } } } as unknown as UserIdentity;
  const { vms, volumes, snapshots, vmBackups } = scopeStore(new MemoryStore("n1", state), identity, "GetVm").view();
  return [vms, volumes, snapshots, vmBackups].map(({ size }) => size);
}

t.test("a tenant does not see a VM whose record names another vdc", async (t) => {
  const future = cluster("shared");
  const past = cluster("shared");
  for (const log of [future, past]) log.ok(createVdc("lab"));
  future.ok({ type: "vm.set", vmId: "v", definition: { ...future.vm("v").definition, vdc: "lab" }, move: { userDataIds: {} } });
  storeBackup(past.state, past.vm("v"), { id: "scanned", atMs: 1 });
  t.same(countVisible(past, "shop"), [1, 2, 1, 1]);

  // Its node has returned with the guest, so the record cannot be taken over yet.
  const log = finish(search(restore(past, ["n3"]), future));
  t.equal(log.vm("v").definition.vdc, "shop");
  t.same(countVisible(log, "shop"), [0, 0, 0, 0]);

  finish(stop(log));
  t.same(countVisible(log, "shop"), [0, 0, 0, 0]);
  t.same(countVisible(log, "lab"), [1, 2, 1, 1]);
});

t.test("a disk that has a newer file is not backed up from its old one", async (t) => {
  const future = cluster("shared");
  CHANGES["rollback"]!(future);
  const log = search(restore(stop(cluster("shared"))), future);
  storeBackup(log.state, log.vm("v"), { id: "earlier", atMs: 1 });
  const backUp = { type: "backup.create", vmId: "v", backupId: "bbbbbbbbbbbb", storeId: STORE_ID, description: "" } as const;
  t.match(log.refused(backUp), { code: "newer-generation" });
  t.equal(finish(log).ok(backUp).taskIds?.length, 1);
});
