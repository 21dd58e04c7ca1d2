/** Where a VM's vCPUs may run: the pinned ones on their own, the others on what is left. */
import t from "tap";
import { Hypervisor } from "../../../src/agent/hypervisor.ts";
import { computeCpuPlacement, CpuConfiner } from "../../../src/agent/vm/cpu-affinity.ts";
import { systemClock } from "../../../src/base/clock.ts";
import { unavailable } from "../../../src/base/errors.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { MemoryDomainStore } from "../../support/fakes/domain-store.ts";
import { SimulatedDriver } from "../../../src/hypervisor/simulated/driver.ts";
import type { Vm } from "../../../src/model/vm/vm.ts";
import { testNode, testView, testVm } from "../../support/cluster/builders.ts";

const numa = [
  { id: 0, cpus: [0, 1, 2, 3], memoryMib: 2_048 },
  { id: 1, cpus: [4, 5, 6, 7], memoryMib: 2_048 },
];
const node = testNode("n1", { cpuTopology: { sockets: 2, coresPerSocket: 4, threadsPerCore: 1, numa } });

function onN1(id: string, cpus: number[] | null, pinning: "any" | "one" = "any"): Vm {
  const vm = testVm(id, { cpus: 2, ...(cpus === null ? {} : { cpuPinning: { numa: pinning } }) }, { claim: "n1" });
  return cpus === null || vm.claim === null ? vm : { ...vm, claim: { ...vm.claim, cpus } };
}

t.test("a pinned VM gets its own CPUs, and other VMs share the rest", async (t) => {
  const pinned = onN1("a", [2, 4]);
  const one = onN1("b", [5, 6], "one");
  const shared = onN1("c", null);
  const view = testView([node], [pinned, one, shared]);
  t.same(computeCpuPlacement(view, pinned, "n1"), { kind: "pinned", cpus: [2, 4], numaNode: null });
  t.same(computeCpuPlacement(view, one, "n1"), { kind: "pinned", cpus: [5, 6], numaNode: 1 });
  t.same(computeCpuPlacement(view, shared, "n1"), { kind: "shared", cpus: [0, 1, 3, 7] });
});

t.test("no affinity is set if no VM is pinned, or if no CPU would be left", async (t) => {
  const shared = onN1("c", null);
  t.equal(computeCpuPlacement(testView([node], [shared]), shared, "n1"), null);
  const all = [onN1("a", [0, 1, 2, 3]), onN1("b", [4, 5, 6, 7])];
  t.equal(computeCpuPlacement(testView([node], [shared, ...all]), shared, "n1"), null);
  t.equal(computeCpuPlacement(testView([testNode("n1", {})], [shared, ...all]), shared, "n1"), null, "no topology");
});

const uuid = (last: number): string => `11111111-2222-4333-8444-00000000000${last}`;

t.test("running VMs are moved off the CPUs of a new pinned VM, and get them back when it leaves", async (t) => {
  const driver = new SimulatedDriver({ clusterId: "c" }, { clock: systemClock, log: silentLogger, store: new MemoryDomainStore() });
  t.teardown(() => driver.close());
  const session = await driver.login();
  const run = async (vmId: string): Promise<void> => {
    const shape = { cpus: 2, memoryMib: 64, boot: null, disks: [], nics: [], serialLogPath: null };
    await session.define({ vmId, generation: 1, clusterId: "c", name: "x", ...shape });
    await session.start({ vmId, generation: 1 }, { paused: false });
  };
  const a = uuid(1);
  const b = uuid(2);
  await run(a);
  await run(b);
  const shared = [onN1(a, null), onN1(b, null)];
  const pinned = onN1("p", [2, 3, 6]);
  let logins = 0;
  const counted = { login: () => (logins++, driver.login()), check: () => Promise.resolve(null) };
  const hypervisor = new Hypervisor({ driver: counted, clock: systemClock, onChange: () => {} });
  const confiner = new CpuConfiner({ nodeId: "n1", hypervisor });
  await confiner.update(testView([node], shared));
  t.equal(logins, 0, "without pinned VMs nobody is asked about");
  driver.injectFault({ operation: "confine", vmId: b, fail: unavailable("injected", "busy") });
  await t.rejects(confiner.update(testView([node], [...shared, pinned])));
  t.same([driver.confined.get(a), driver.confined.get(b)], [[0, 1, 4, 5, 7], undefined]);
  await confiner.update(testView([node], [...shared, pinned]));
  t.same(driver.confined.get(b), [0, 1, 4, 5, 7]);
  await confiner.update(testView([node], shared));
  t.same(driver.confined.get(a), [0, 1, 2, 3, 4, 5, 6, 7]);
  await session.logout();
});
