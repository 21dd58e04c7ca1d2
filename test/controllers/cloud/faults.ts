/** Random requests, faults and leader changes against two clouds. No VM may ever have two instances, and the caps always hold. */
import type { Test } from "tap";
import { RoostError } from "../../../src/base/errors.ts";
import { seededRandom } from "../../../src/base/random.ts";
import type { VmAction } from "../../../src/model/vm/lifecycle.ts";
import { cloudCluster } from "../../support/cluster/clouds.ts";
import type { CloudFault } from "../../support/fakes/cloud.ts";

const FAULTS: CloudFault[] = ["throttled", "lost", "lost", "no-capacity", "invalid", "denied"];
const ACTIONS: VmAction[] = ["start", "start", "shutdown", "force-shutdown", "restart", "delete"];
const MAX_VMS = 3;

export async function runCloudFaults(t: Test, seed: number, steps: number): Promise<void> {
  const random = seededRandom(seed);
  const pick = <T>(items: readonly T[]): T | undefined => items[random.below(items.length)];
  const { addCloud, changeLeader, createVm, pass, store, vm } = await cloudCluster(t);
  const flags = `--instance-type one:2:2GiB:0.1 --max-vms ${MAX_VMS}`;
  const clouds = [await addCloud("one", flags), await addCloud("two", flags)];
  for (const cloud of clouds) {
    cloud.listDelayMs = random.below(20_000);
    cloud.fault = () => (random.unit() < 0.3 ? pick(FAULTS)! : null);
  }
  await createVm("model", "--memory 2GiB --cloud any --network none");
  const { definition: model } = vm("model");
  const disks = structuredClone(model.disks);
  for (const disk of disks) delete disk.volumeId;
  const request = (vmId: string, action: VmAction): Promise<unknown> =>
    store.propose({ type: "vm.desire", vmId, action, nodeId: null }, { actor: "test" }).catch((thrown: unknown) => {
      if (!(thrown instanceof RoostError)) throw thrown;
    });

  // The instance of a start that was undone is stopped, and stays.
  const listUsed = ({ alive }: (typeof clouds)[number]) =>
    alive.filter(({ id, vmId, state }) => state !== "stopped" || store.state.vms.get(vmId)?.instance?.id === id);
  for (let step = 0; step < steps; step++) {
    const roll = random.unit();
    const chosen = pick([...store.state.vms.values()]);
    const cloud = pick(clouds)!;
    const instance = pick(cloud.alive);
    if (roll < 0.1 && store.state.vms.size < 8) {
      const wish = { id: `vm${step}`, definition: { ...model, disks, name: `vm${step}` }, hold: false, nodeId: null, power: "on" } as const;
      await store.propose({ type: "vm.create", vms: [wish] }, { actor: "test" });
    } else if (roll < 0.35 && chosen !== undefined) await request(chosen.id, pick(ACTIONS)!);
    else if (roll < 0.42) changeLeader();
    else if (roll < 0.44 && instance?.state === "running") cloud.setState(instance, pick(["stopping", "terminating"] as const)!);
    await pass(0.25 * (1 + random.below(8)));
    const owners = clouds.flatMap((one) => listUsed(one).map(({ vmId }) => vmId));
    if (new Set(owners).size < owners.length) throw new Error(`step ${step}: a VM has two instances: ${owners.join()}`);
    if (owners.some((id) => store.state.vms.get(id)?.instance === undefined)) throw new Error(`step ${step}: an instance has no VM`);
    if (clouds.some((one) => listUsed(one).length > MAX_VMS)) throw new Error(`step ${step}: a cloud is above its cap`);
  }

  for (const cloud of clouds) cloud.fault = () => null;
  await pass(200);
  const settled = { running: "running", stopped: "stopped", failed: "stopped", pending: "stopped" } as Record<string, string>;
  for (const { id, state, instance } of store.state.vms.values()) {
    const found = clouds.flatMap(listUsed).find(({ vmId }) => vmId === id);
    t.ok(state in settled && found?.state === (instance && settled[state]), `${id} is ${state}, and its instance is ${found?.state}`);
  }
  for (const id of new Set(store.state.vms.keys())) await request(id, "delete");
  await pass(60);
  t.same([store.state.vms.size, store.state.tasksByObject.size, clouds.flatMap(listUsed)], [0, 0, []], "only stopped strays are left");
}

/** The same for a vSphere cloud, whose admins start and stop VMs too. No VM may run in both places, and roost changes no VM that is not its own. */
export async function runHypervisorFaults(t: Test, seed: number, steps: number): Promise<void> {
  const random = seededRandom(seed);
  const pick = <T>(items: readonly T[]): T | undefined => items[random.below(items.length)];
  const { addHypervisor, changeLeader, moves, pass, run, store } = await cloudCluster(t);
  const vc = await addHypervisor("vc", "--max-vms 100");
  const bystander = vc.addForeignVm("bystander", "running");
  vc.fault = () => (random.unit() < 0.15 ? pick(["throttled", "lost", "denied"] as const)! : null);
  moves.fate = () => (random.unit() < 0.9 ? "wait" : pick(["fail", "succeed"] as const)!);
  const originals = new Map<string, string>();
  const request = async (line: string): Promise<void> => {
    const { err } = await run(line);
    if (/internal|bug/i.test(err)) throw new Error(`roost ${line}: ${err}`);
  };

  for (let step = 0; step < steps; step++) {
    const vms = [...store.state.vms.values()];
    const name = pick(vms.filter(({ instance }) => instance !== undefined))?.definition.name ?? pick(vms)?.definition.name ?? "none";
    const snapshot = pick([...store.state.snapshots.keys()]) ?? "none";
    const task = pick([...store.state.tasks.values()].filter(({ endedAtMs }) => endedAtMs === null))?.id ?? "none";
    const instance = pick(vc.alive.filter((one) => one !== bystander && !vc.bars.has(one.id)));
    const lines = [
      ...["start", "stop --yes", "stop --force --yes", "restart --yes", "move-home --network none", "move-home --network none"].map(
        (verb) => `vm ${verb} ${name}`,
      ),
      `vm set ${name} --cpus ${1 + random.below(2)}`,
      `vm delete ${pick(vms)?.definition.name ?? "none"} --now --yes`,
      `vm unprotect ${name}`,
      `snapshot create ${name} s${step}`,
      `snapshot rollback ${snapshot} --yes`,
      `snapshot delete ${snapshot} --yes`,
      `task cancel ${task}`,
    ];
    const roll = random.unit();
    if (vms.length < 5 && roll < 0.1) await request(`vm create vm${step} --image debian --target vc --memory 64MiB --network none`);
    else if (vms.length < 5 && roll < 0.2)
      await request(`cloud adopt vc ${vc.addForeignVm(`old${step}`, pick(["running", "stopped"] as const)!, 64).id}`);
    else if (roll < 0.6) await request(pick(lines)!);
    else if (roll < 0.64) changeLeader();
    else if (roll < 0.68 && instance?.state === "running") vc.setState(instance, "stopping");
    else if (roll < 0.72 && instance?.state === "stopped") vc.setState(instance, "pending");
    for (const vm of store.state.vms.values()) if (vm.instance?.id !== undefined) originals.set(vm.id, vm.instance.id);
    await pass(0.25 * (1 + random.below(12)));
    for (const { id, homeNodeId, definition } of store.state.vms.values()) {
      const original = vc.alive.find((one) => one.id === originals.get(id));
      if (homeNodeId !== null && (original?.state !== "stopped" || !vc.bars.has(original.id)))
        throw new Error(`step ${step}: ${definition.name} is at home, but its original is ${original?.state}, or not barred`);
    }
  }

  vc.fault = () => null;
  moves.fate = () => "succeed";
  await pass(200);
  t.same([bystander.state, vc.snapshots.get(bystander.id), store.state.tasksByObject.size], ["running", undefined, 0]);
  for (const { definition, state, instance } of store.state.vms.values()) {
    const found = vc.alive.find(({ id }) => id === instance?.id)?.state;
    if (instance !== undefined) t.equal(found, state === "failed" ? "stopped" : state, `${definition.name} is ${state}`);
  }
  const stored = new Set([...vc.snapshots.values()].flat());
  t.same(
    [...store.state.snapshots.values()].filter(({ id, inCloud }) => inCloud !== undefined && !stored.has(id)),
    [],
    "every listed snapshot exists",
  );
}
