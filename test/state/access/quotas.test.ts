/** Quotas of vdcs: whatever takes more is checked when it is applied, and what gives something back never is. */
import t from "tap";
import type { Quota } from "../../../src/model/access/vdc.ts";
import type { VmDefinition } from "../../../src/model/vm/vm.ts";
import type { Command } from "../../../src/state/commands.ts";
import { CommandLog, definition, diskIn, INFO, pool } from "../log.ts";
import { listLimits } from "../../../src/agent/vm/device-watcher.ts";
import { listJobCandidates } from "../../../src/controllers/task/candidates.ts";
import { USER_LIMITS } from "../../../src/model/access/user.ts";
import { mentions } from "../../support/messages.ts";
import { createNetwork, createPool, createVdc, deleteResource, setQuota } from "../../support/cluster/commands.ts";

const GIB = 2 ** 30;

function withVdc(quota: Quota): CommandLog {
  const log = CommandLog.withNodes(2);
  log.ok(pool("shared", true));
  log.ok(createVdc("shop", quota));
  return log;
}

const disk = (changes: object = {}) => ({ ...diskIn("shared"), sizeBytes: 10 * GIB, ...changes });
const inShop = (id: string, changes: Partial<VmDefinition> = {}): Command<"vm.create"> => ({
  type: "vm.create",
  vms: [{ id, definition: definition(id, { vdc: "shop", disks: [disk()], ...changes }), hold: false, nodeId: null, power: "off" }],
});

t.test("a request that would exceed a limit is refused with what is used, asked and allowed", (t) => {
  const log = withVdc({ vms: 2, memoryMib: 3_072, diskBytes: 25 * GIB });
  log.ok(inShop("a"));
  t.same(log.state.vdcUsage("shop"), { ...log.state.vdcUsage("shop"), vms: 1, cpus: 1, memoryMib: 1_024, diskBytes: 10 * GIB });
  t.match(log.refused(inShop("b", { memoryMib: 4_096, disks: [disk({ sizeBytes: 20 * GIB })] })), {
    kind: "exhausted",
    code: "quota-exceeded",
    reason: mentions("shop", "memory: 4 GiB requested, 1 GiB of 3 GiB used; disk: 20 GiB requested, 10 GiB of 25 GiB used"),
  });
  // Of two that race for the last place, the second is refused, and one request with both as a whole.
  const both = [inShop("b"), inShop("c")].flatMap(({ vms }) => vms);
  t.match(log.refused({ type: "vm.create", vms: both }), { reason: /VMs: 2 requested, 1 of 2 used/ });
  log.ok(inShop("b"));
  t.match(log.refused(inShop("c", { disks: [] })), { reason: /VMs: 1 requested, 2 of 2 used/ });
  log.create("elsewhere");
  t.same(log.replayed(3).vdcUsage("shop"), log.state.vdcUsage("shop"), "a restarted replica counts the same");
  t.end();
});

t.test("disks in the trash count, an undelete is checked, and deleting always works", (t) => {
  const log = withVdc({ vms: 1, diskBytes: 20 * GIB });
  log.running("a", "n1", { vdc: "shop", disks: [disk()] });
  log.ok(setQuota("shop", { vms: 0, diskBytes: 1 }));
  log.ok({ type: "vm.desire", vmId: "a", action: "delete", nodeId: null, keepDisks: true });
  t.equal(log.state.vdcUsage("shop").vms, 1, "it runs still");
  log.done("a", "power-off");
  t.match(log.state.vdcUsage("shop"), { vms: 0, memoryMib: 0, diskBytes: 10 * GIB });
  t.match(log.refused({ type: "vm.undelete", vmId: "a", name: null }), {
    kind: "exhausted",
    reason: /VMs: 1 requested, 0 of 0 used/,
  });
  log.ok(setQuota("shop", {}));
  log.ok({ type: "vm.undelete", vmId: "a", name: null });
  log.ok({ type: "vm.desire", vmId: "a", action: "delete", nodeId: null, keepDisks: true });
  log.ok({ type: "trash.purge", vmIds: ["a"] });
  log.done("a", "unconfigure");
  t.match(log.state.vdcUsage("shop"), { vms: 0, diskBytes: 0, definitionBytes: 0 });
  t.end();
});

t.test("with a disk quota, the size of each disk must be known", (t) => {
  const log = withVdc({ diskBytes: 100 * GIB });
  const copied = { source: "shared/image.qcow2", sizeBytes: null };
  t.match(log.refused(inShop("a", { disks: [disk(copied)] })), { kind: "invalid", violations: [{ field: "disks" }] });
  log.ok(inShop("a", { disks: [disk({ ...copied, sizeBytes: GIB })] }));
  log.ok(setQuota("shop", {}));
  log.ok(inShop("b", { disks: [disk(copied)] }));
  t.end();
});

t.test("a disk that has yet to be copied counts with the present size of its source", (t) => {
  const log = withVdc({ diskBytes: 25 * GIB });
  const setDisk = (vmId: string, changes: object): Command => {
    const { definition } = log.state.vms.get(vmId)!;
    return { type: "vm.set", vmId, definition: { ...definition, disks: [{ ...definition.disks[0]!, ...changes }] } };
  };
  log.ok(inShop("a"));
  const volume = { ...log.volume("a"), vmId: null, role: { kind: "standalone" }, state: "ready" } as const;
  log.ok({ type: "vm.desire", vmId: "a", action: "delete", nodeId: null });
  log.state.write({ table: "volumes", key: volume.id, row: volume });
  const source = `shared/${volume.file}`;
  log.ok(inShop("b", { disks: [disk({ sizeBytes: GIB })] }));
  log.ok(setDisk("b", { source, sizeBytes: null }));
  t.equal(log.state.vdcUsage("shop").diskBytes, 20 * GIB, "another source");
  t.match(log.refused({ type: "volume.resize", volumeId: volume.id, sizeBytes: 11 * GIB }), { code: /volume-is-source|pool-unreachable/ });
  t.end();
});

function setDisks(log: CommandLog, vmId: string, ...disks: object[]): Command {
  return { type: "vm.set", vmId, definition: { ...log.vm(vmId).definition, disks: disks.map((changes) => disk(changes)) } };
}

function dispatchAll(log: CommandLog): void {
  const sends = [...listJobCandidates(log.state, log.nowMs)].flatMap(({ send }) => send ?? []);
  log.ok({ type: "task.dispatch", sends }, { term: log.term, actor: "orchestrator" });
}

t.test("a disk cannot change to a source of unknown size", (t) => {
  const log = withVdc({ diskBytes: 25 * GIB });
  log.ok(inShop("a"));
  t.match(log.refused(setDisks(log, "a", { source: "shared/big.raw", sizeBytes: null })), { kind: "invalid" });
  t.end();
});

t.test("a disk that may have grown cannot go back to its old size", (t) => {
  const log = withVdc({ diskBytes: 25 * GIB });
  log.running("a", "n1", { vdc: "shop", disks: [disk()] });
  for (const size of [20, 10, 20]) log.ok(setDisks(log, "a", { sizeBytes: size * GIB }));
  dispatchAll(log);
  t.match(log.refused(setDisks(log, "a", {})), { violations: [{ message: /can only grow/ }] });
  t.end();
});

t.test("with a disk quota, no image is made of a disk of unknown size", (t) => {
  const log = CommandLog.withNodes(1, { pools: [{ ...INFO.pools[0]!, poolId: "p-shared" }] });
  log.ok(pool("shared", true));
  log.ok(createVdc("shop", { diskBytes: GIB }));
  log.ok(inShop("a", { disks: [disk({ source: "shared/big.raw", sizeBytes: null, clone: false })] }));
  const volume = { id: "i", pool: "shared", file: "image-x", image: "x", vdc: "shop", source: "volume:shared/big.raw vda" };
  t.match(log.refused({ type: "volume.import", volume, nodeId: "n1" }), { violations: [{ message: /is unknown/ }] });
  t.end();
});

t.test("a vdc must exist before its VMs, and cannot be deleted while it has any", (t) => {
  const log = withVdc({});
  t.match(log.refused(inShop("a", { vdc: "shpo" })), {
    kind: "invalid",
    violations: [{ field: "vdc", message: /vdc "shpo" not found/ }],
  });
  t.match(log.refused(createVdc("shop")), { kind: "exists" });
  t.match(log.refused(setQuota("shpo", {})), { kind: "not-found" });
  log.ok(inShop("a"));
  t.match(log.refused(deleteResource("vdc", "shop")), { kind: "precondition", code: "in-use", reason: mentions("vdc shop", "VM a") });
  log.ok({ type: "vm.desire", vmId: "a", action: "delete", nodeId: null });
  log.ok({ type: "user.create", id: "u", name: "ann", description: "", grants: { role: "admin", vdcs: { shop: "admin" } } });
  t.match(log.refused({ type: "user.set", userId: "u", grants: { vdcs: { shpo: "viewer" } } }), { kind: "not-found", name: "shpo" });
  log.ok(deleteResource("vdc", "shop"));
  t.same(log.state.users.get("u")?.grants, { role: "admin" }, "rights in it go with it");
  log.ok(setQuota("default", { vms: 1 }));
  log.create("b");
  t.match(log.refused({ type: "vm.create", vms: [{ id: "c", definition: definition("c"), hold: false, nodeId: null, power: "on" }] }), {
    code: "quota-exceeded",
    reason: mentions("default"),
  });
  t.end();
});

t.test("addresses in virtual networks have a limit", (t) => {
  const log = withVdc({ ips: 1 });
  log.ok(createNetwork({ id: "net", name: "lan", base: "10.9.0.0", size: 250, prefix: 23, mtu: 1_450 }));
  const nic = { bridge: "", mac: "", model: "virtio", network: "lan" } as const;
  log.ok(inShop("a", { nics: [nic] }));
  t.match(log.refused(inShop("b", { nics: [nic] })), { reason: /IP addresses: 1 requested, 1 of 1 used/ });
  t.end();
});

t.test("a pool cannot be inside another, where its disks would have a second name", (t) => {
  const log = withVdc({});
  const at = (name: string, path: string) => createPool({ ...pool(name, true).spec, path });
  for (const path of ["/shared/inner", "/"]) t.match(log.refused(at("x", path)), { code: "directory-overlap" }, path);
  log.ok(at("x", "/shared-too"));
  t.end();
});

t.test("a vdc's caps bound every disk and NIC, whatever its own limits say", (t) => {
  const log = withVdc({});
  const ioCaps = { diskIops: 100, diskBandwidthBytes: 1_000, nicMbps: 10 };
  log.state.write({ table: "vdcs", key: "shop", row: { ...log.state.vdcs.get("shop")!, ioCaps } });
  const own = [undefined, { iops: 500, bandwidthBytes: 600 }, { readIops: 10, readBandwidthBytes: 400, writeBandwidthBytes: 600 }];
  log.ok(inShop("a", { disks: own.map((limits, i) => disk({ target: `vd${"abc"[i]}`, limits })) }));
  const nics = [{ bridge: "b", mac: "", model: "virtio" as const, limits: { inboundMbps: 5 } }];
  const limits = listLimits({ ...log.vm("a"), definition: { ...log.vm("a").definition, nics } }, ioCaps);
  t.strictSame(
    [...limits.disks, ...limits.nics].map((device) => device.limits),
    [
      { iops: 100, bandwidthBytes: 1_000 },
      { iops: 100, bandwidthBytes: 600 },
      { readIops: 10, writeIops: 90, readBandwidthBytes: 400, writeBandwidthBytes: 600 },
      { inboundMbps: 5, outboundMbps: 10 },
    ],
  );
  t.match(log.refused(inShop("b", { disks: [disk({ bus: "nvme" })] })), { violations: [{ message: /NVMe/ }] });
  t.end();
});

t.test("a vdc gets its share of users and volumes", (t) => {
  const log = withVdc({});
  const fill = (table: "volumes" | "users", count: number, row: object): void => {
    for (let i = 0; i < count; i++)
      log.state.write({ table, key: `k${i}`, row: { id: `k${i}`, name: `k${i}`, file: `k${i}`, ...row } } as never);
  };
  const createUser = (name: string, grants: object): Command<"user.create"> => ({
    type: "user.create",
    id: name,
    name,
    description: "",
    grants,
  });
  const createAsTenant = (name: string) => ({ ...createUser(name, { vdcs: { shop: "viewer" } }), passwordVdcs: ["shop"] });
  log.ok(createUser("boss", { role: "admin" }));
  log.ok(createUser("ann", { vdcs: { shop: "admin" } }), { actor: "user:boss" });
  log.ok(createAsTenant("bob"), { actor: "user:ann" });
  log.ok({ type: "user.delete", userId: "bob" });
  fill("users", USER_LIMITS.users / 4 - 1, log.state.users.get("bob")!);
  for (const actor of ["user:ann", "user:ann/token"])
    t.match(log.refused(createAsTenant("eve"), { actor }), { code: "fair-share", reason: mentions("users") }, actor);
  log.ok(createUser("eve", {}), { actor: "user:boss" });
  log.ok(inShop("a"));
  fill("volumes", 24_999, { ...[...log.state.volumes.values()][0], vmId: null });
  t.match(log.refused(inShop("b")), { code: "fair-share", reason: mentions("volumes", "25000", "25000") });
  t.end();
});
