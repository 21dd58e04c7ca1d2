/** SetVm over a cluster in memory. */
import t from "tap";
import { withDryRunField } from "../../../src/api/dry-run.ts";
import { vmService } from "../../../src/api/vm/vm.ts";
import type { DefinitionInput } from "../../../src/model/vm/definition-format.ts";
import { asRoostError, type ErrorInfo } from "../../../src/base/errors.ts";
import type { SetVmRequest__Output } from "../../../src/gen/roost/v1/vm.ts";
import { nodeInfo, testCluster, type TestCluster } from "../../support/api/cluster.ts";
import { asReceived } from "../../support/api/received-definition.ts";
import { createNetwork, createPool, createResource } from "../../support/cluster/commands.ts";

const MINIMAL = { name: "v", cpus: 1, memoryMib: 128 };

async function withVm(definition: DefinitionInput = {}): Promise<TestCluster> {
  const cluster = await testCluster();
  const by = { actor: "test" };
  for (const nodeId of cluster.nodeIds)
    await cluster.store.propose({ type: "node.info", nodeId, info: nodeInfo({ bridges: ["br0", "roost1"] }) }, by);
  const lan = { id: "lan-id", name: "lan", base: "10.20.0.0", size: 250, prefix: 23, mtu: 1_450 };
  await cluster.store.propose(createNetwork(lan), by);
  const request = { node: "", hold: false, stopped: false, dryRun: false, moveToVdc: false, force: false, password: "", requestId: "" };
  await vmService.CreateVm(
    { ...request, replacedId: "", template: "", fromSnapshot: "", fromVm: "", definitions: [asReceived({ ...MINIMAL, ...definition })] },
    cluster.as(),
  );
  return cluster;
}

async function run({ store, nodeIds }: TestCluster): Promise<void> {
  const [vm] = store.view().vms.values();
  const placements = [{ vmId: vm!.id, nodeId: nodeIds[0]!, generation: vm!.generation }];
  await store.propose({ type: "vm.place", placements, rejections: [] }, { actor: "leader" });
}

function change(
  cluster: TestCluster,
  definition: DefinitionInput,
  more: Partial<SetVmRequest__Output> = {},
): ReturnType<typeof vmService.SetVm> {
  const request = { vm: "v", revision: 0, dryRun: false, moveToVdc: false, force: false, requestId: "", ...more };
  return withDryRunField(vmService).SetVm({ ...request, definition: asReceived({ ...MINIMAL, ...definition }) }, cluster.as());
}

const faultOf = (call: Promise<unknown>): Promise<ErrorInfo | null> =>
  call.then(
    () => null,
    (error: unknown) => asRoostError(error).fault,
  );

t.test("the response lists what needs a restart, and a dry run does so without changing anything", async (t) => {
  const cluster = await withVm();
  await run(cluster);
  const { index } = cluster.store.view();
  const wish = { memoryMib: 256, labels: { env: "prod" } };
  const waits = {
    definition: { memoryMib: 128, labels: { env: "prod" } },
    nextDefinition: { memoryMib: 256 },
    restartPendingFields: ["memory"],
  };
  t.match(await change(cluster, wish, { dryRun: true }), { vm: waits });
  t.equal(cluster.store.view().index, index, "a plan changes nothing");
  t.match(await change(cluster, wish), { vm: waits });
  t.match(await change(cluster, MINIMAL), { vm: { nextDefinition: null, restartPendingFields: [] } });
});

t.test("a file that names no addresses changes none", async (t) => {
  const cluster = await withVm({ nics: [{ network: "lan" }, { bridge: "br0" }] });
  const nics = () => [...cluster.store.view().vms.values()][0]!.definition.nics;
  const before = nics();
  await change(cluster, { cpus: 2, nics: [{ network: "lan" }, { bridge: "br0" }] });
  t.same(nics(), before);
  await change(cluster, { nics: [{ network: "lan" }, { network: "lan" }] });
  t.match(nics(), [before[0], { network: "lan", ip: "10.20.0.2" }]);
});

t.test("a file that could mean several NICs or disks is refused", async (t) => {
  const disks = (...sizesMib: number[]) => sizesMib.map((mib) => ({ pool: "default", sizeBytes: mib * 2 ** 20 }));
  const cluster = await withVm({ nics: [{ bridge: "br0" }, { network: "lan" }, { network: "lan" }] });
  const nics = [{ network: "lan" }, { network: "lan" }];
  t.match(await faultOf(change(cluster, { nics: nics.slice(1) })), { violations: [{ field: "nics[0].mac" }] });
  t.match(await change(cluster, { nics }), { vm: { definition: { nics: [{ ip: "10.20.0.1" }, { ip: "10.20.0.2" }] } } });

  await cluster.store.propose(createResource("pool", { id: "p", name: "default", kind: "dir", shared: false }), { actor: "test" });
  await change(cluster, { nics, disks: disks(16, 32, 48) });
  t.match(await faultOf(change(cluster, { nics, disks: disks(16, 48, 64) })), { violations: [{ field: "disks[1].target" }] });
  t.equal(await faultOf(change(cluster, { nics, disks: disks(16, 48, 48) })), null, "one disk grows");
});

t.test("all errors are reported at once, including cluster-wide ones, and nothing is changed", async (t) => {
  const cluster = await withVm();
  const { index } = cluster.store.view();
  const disks = [{ pool: "none", sizeBytes: 512 }];
  t.match(await faultOf(change(cluster, { cpus: 0, memoryMib: 1_000_000, disks })), {
    kind: "invalid",
    violations: [{ field: "cpus" }, { field: "disks[0].pool" }, { field: "memory", message: /does not fit on any node/ }],
  });
  t.match(await faultOf(change(cluster, {}, { vm: "w" })), { kind: "not-found" });
  t.equal(cluster.store.view().index, index);
});

t.test("a repeated update gets its first answer, and one with a stale revision gets a conflict", async (t) => {
  const cluster = await withVm();
  const { revision } = [...cluster.store.view().vms.values()][0]!;
  const mine = { revision, requestId: "r1@000001000000" };
  t.match(await change(cluster, { cpus: 2 }, mine), { vm: { definition: { cpus: 2 } } });
  t.match(await change(cluster, { cpus: 2 }, mine), { vm: { definition: { cpus: 2 } } }, "it has its answer already");
  t.match(await faultOf(change(cluster, { cpus: 3 }, { revision })), { kind: "conflict" });
});

t.test("a disk that could not be created is refused for a running VM, which could not start again", async (t) => {
  const cluster = await withVm();
  const by = { actor: "test" };
  await cluster.store.propose(createPool({ id: "p-p", name: "p", shared: true }), by);
  const pools = [{ poolId: "p-p", available: true, problem: "", totalBytes: 2 ** 30, freeBytes: 2 ** 30 }];
  for (const nodeId of cluster.nodeIds) await cluster.store.propose({ type: "node.info", nodeId, info: nodeInfo({ pools }) }, by);
  await change(cluster, { disks: [{ pool: "p", sizeBytes: 2 ** 20 }] });
  await run(cluster);
  const asked: number[] = [];
  const context = cluster.as();
  context.subsystems.vms.checkDisks = (definitions) => {
    asked.push(...definitions.map(({ disks }) => disks.length));
    return Promise.resolve([[{ field: "disks[0].source", message: "no file" }]]);
  };
  const disks = [{ pool: "p", sizeBytes: 2 ** 20 }, { source: "p/typo.raw" }];
  t.match(await faultOf(change(cluster, { disks })), { violations: [{ field: "disks[1].source", message: "no file" }] });
  t.same(asked, [1], "disks that it has are not looked at");
  t.match(await faultOf(change(cluster, { disks: [{ pool: "p", sizeBytes: 2 ** 21 }] })), { kind: "invalid" }, "unless they grow");
  context.subsystems.vms.checkDisks = (definitions) =>
    Promise.resolve(definitions.map(({ boot }) => (boot === null ? [] : [{ field: "boot.kernel", message: "no file" }])));
  t.match(
    await faultOf(change(cluster, { disks: disks.slice(0, 1), boot: { kernel: "p/typo" } })),
    { violations: [{ field: "boot.kernel" }] },
    "and so is a missing kernel",
  );
});

t.test("drives that the node would refuse at the next start are refused at once", async (t) => {
  const cluster = await withVm();
  await cluster.store.propose(createPool({ id: "p-p", name: "p", shared: true }), { actor: "test" });
  const cases = [
    [{ bus: "sata", readonly: true }, "readonly"],
    [{ bus: "ide", readonly: true }, "readonly"],
    [{ bus: "ide", target: "vde" }, "bus"],
    [{ device: "floppy", serial: "a" }, "serial"],
    [{ target: "vdz" }, "target"],
  ] as const;
  for (const [disk, key] of cases) {
    const definition = { disks: [{ pool: "p", sizeBytes: 2 ** 20, ...disk }], context: { hostname: "v" } };
    t.match(await faultOf(change(cluster, definition, { dryRun: true })), { violations: [{ field: `disks[0].${key}` }] });
  }
});
