import t from "tap";
import { poolsHealthy } from "../../../../src/agent/vm/disks/disks.ts";
import { createImageExtender } from "../../../../src/agent/vm/disks/extend-images.ts";
import { getCacheMode, type Pool } from "../../../../src/model/pool/pool.ts";
import type { Vm } from "../../../../src/model/vm/vm.ts";
import type { StoragePool } from "../../../../src/storage/pool.ts";
import { CommandLog, diskIn, pool } from "../../../state/log.ts";

t.test("a full pool keeps a guest paused, unless its volumes have their space already", async (t) => {
  const vm = { definition: { disks: [{ pool: "full", source: null }] } } as unknown as Vm;
  const status = async () => ({ available: true, totalBytes: 100, freeBytes: 0 });
  const mayResume = (kind: string) => poolsHealthy(vm, new Map([["full", { pool: { kind }, status } as StoragePool]]));
  t.same([await mayResume("lvm-thin"), await mayResume("lvm")], [false, true]);
});

t.test("of the local pools, only a directory uses the host's cache", async (t) => {
  const modes = ["dir", "lvm-thin", "zfs"].map((kind) => getCacheMode({ cache: "default" }, { kind, shared: false } as Pool));
  t.same(modes, ["default", "none", "none"]);
});

t.test("a disk that VMs on several nodes write to is never cached", async (t) => {
  for (const kind of ["iscsi", "iscsi-san", "rbd", "dir"])
    t.equal(getCacheMode({ cache: "writethrough", shareable: true }, { kind, shared: true } as Pool), "none", kind);
});

t.test("only a disk that has paused its guest for lack of space is extended", async (t) => {
  const log = CommandLog.withNodes(2, {
    pools: [{ poolId: "p-san", available: true, problem: "", freeBytes: 2 ** 40, totalBytes: 2 ** 40 }],
  });
  log.ok(pool("san", true));
  for (const name of ["full", "broken", "running"])
    log.running(name, "n1", { disks: [diskIn("san"), { ...diskIn("san"), target: "vdb" }] });
  log.report("full", { kind: "paused", trouble: { cause: "no-space", disks: ["vdb"] } });
  log.report("broken", { kind: "paused", trouble: { cause: "io-error", disks: ["vdb"] } });
  const extended: string[] = [];
  const san = { extendImage: async (name: string) => void extended.push(name) } as StoragePool;
  for (const nodeId of ["n1", "n2"]) {
    const extender = createImageExtender({ nodeId, store: { view: () => log.state }, pools: () => new Map([["san", san]]) });
    for (const [, item] of extender.select!()) await extender.reconcile({ term: 1, signal: new AbortController().signal }, item);
  }
  t.same(extended, [log.volume("full", "vdb").file]);
});
