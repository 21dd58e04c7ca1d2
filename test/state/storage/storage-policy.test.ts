/** A volume's storage policy is checked when it is created, follows it into copies, and never changes. */
import t from "tap";
import { listDataPools, type StoragePolicy } from "../../../src/model/storage/storage-policy.ts";
import type { Command } from "../../../src/state/commands.ts";
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";
import { CommandLog, diskIn, INFO, pool } from "../log.ts";

const POOLS = ["cluster", "local"].map((name) => ({ ...INFO.pools[0]!, poolId: `p-${name}` }));

/** n1 and n2 are in zone east, and n3 is in zone west. */
function cluster(): CommandLog {
  const log = CommandLog.withNodes(3, { level: PROGRAM_LEVEL, pools: POOLS });
  log.ok({ type: "level.raise", level: PROGRAM_LEVEL });
  log.ok(pool("local", false));
  log.ok(pool("cluster", true));
  log.state.write({ table: "pools", key: "p-cluster", row: { ...log.state.pools.get("p-cluster")!, managed: true } });
  for (const [nodeId, zone] of Object.entries({ n1: "east", n2: "east", n3: "west" })) {
    log.state.write({ table: "nodes", key: nodeId, row: { ...log.state.nodes.get(nodeId)!, zone } });
    const row = { id: nodeId, nodeId, device: null, sizeBytes: 2 ** 32, osdId: 0, phase: "active", revision: 1 } as const;
    log.state.write({ table: "cephDisks", key: nodeId, row });
  }
  return log;
}

function create(policy: StoragePolicy, poolName = "cluster"): Command {
  return {
    type: "volume.create",
    id: "data",
    name: "data",
    vdc: "default",
    pool: poolName,
    nodeId: "n1",
    sizeBytes: 512,
    format: "raw",
    policy,
  };
}

const reason = (log: CommandLog, command: Command): string => JSON.stringify(log.refused(command));

await t.test("a policy that the disks cannot satisfy is refused", async (t) => {
  const log = cluster();
  t.match(reason(log, create({ replicas: 1 })), "expected 2 to 5");
  t.match(reason(log, create({ replicas: 4 })), "4 replicas need 4 nodes with storage disks, but the cluster has 3");
  t.match(reason(log, create({ zones: ["east"] })), "3 replicas need 3 nodes with storage disks, but east has 2");
  t.match(reason(log, create({ zones: ["east", "north"] })), /no node in zone .*north/);
  t.match(reason(log, create({ thick: true }, "local")), "pool local has no storage policies");
  t.throws(() => log.create("v", { disks: [{ ...diskIn("cluster"), policy: { replicas: 4 } }] }));

  log.ok(create({ replicas: 2, zones: ["east", "west"] }));
  t.same(
    listDataPools(log.state).map(({ name }) => name),
    ["roost", "roost.2.east.west"],
  );
});

await t.test("a disk keeps its policy, and its copies inherit it", async (t) => {
  const log = cluster();
  const policy: StoragePolicy = { replicas: 2, thick: true };
  log.running("v", "n2", { disks: [{ ...diskIn("cluster"), policy }] });
  t.same(log.volume("v").policy, policy);

  const change = (wanted: object): Command => {
    return { type: "vm.change", vmId: "v", definition: { ...log.vm("v").definition, disks: [{ ...diskIn("cluster"), ...wanted }] } };
  };
  t.match(reason(log, change({ policy: { thick: true } })), "cannot be changed");
  log.ok(change({}));
  t.same([log.vm("v").definition.disks[0]?.policy, log.vm("v").nextDefinition], [policy, undefined], "a definition may omit it");

  const clone = (name: string, fields: object): StoragePolicy | undefined => {
    const [id = ""] = log.ok({ type: "volume.clone", volumeId: log.volume("v").id, name, ...fields }).ids ?? [];
    return log.state.volumes.get(id)?.policy;
  };
  t.same(clone("same", {}), policy);
  t.same(clone("other", { policy: {} }), {});
  log.ok({ type: "snapshot.create", id: "s", name: "s", kind: "vm", description: "", sourceId: "v" });
  t.same([...log.state.volumes.values()].find(({ snapshotId }) => snapshotId === "s")?.policy, { replicas: 2 }, "snapshots are thin");
});
