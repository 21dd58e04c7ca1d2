/** A vCenter in memory, in place of the driver and of the job's side of an import. Each of its VMs has one disk, which holds `DISK_FILE`. */
import type * as importing from "../../../../src/agent/import/vsphere.ts";
import { toCreateOptions } from "../../../../src/agent/volume/new-file.ts";
import { invalid, precondition } from "../../../../src/base/errors.ts";
import type { CloudContext, CloudDriver, Instance, InstanceRef } from "../../../../src/cloud/driver.ts";
import { importDisk } from "../../../../src/storage/import/convert.ts";
import { createInventory } from "../../../support/fakes/inventory.ts";
import { DISK_FILE } from "../../testbed.ts";
import { currentProcess, type Simulation, takeTime } from "../kernel.ts";

export interface VsphereVm {
  /** Also its name. */
  id: string;
  isRunning: boolean;
  /** How often it has been started. */
  boots: number;
  snapshots: Set<string>;
  /** Absent unless the cluster has created it. */
  tag?: InstanceRef;
  bar?: InstanceRef;
}

/** The VMs that vCenter starts with. Every other one is running. */
export const EXISTING_VMS = ["old0", "old1", "old2", "old3", "old4", "old5"];

const vmsBySimulation = new WeakMap<Simulation, Map<string, VsphereVm>>();

export function getVsphereVms(simulation: Simulation): Map<string, VsphereVm> {
  const create = (id: string, i: number): [string, VsphereVm] => [id, { id, isRunning: i % 2 === 0, boots: 0, snapshots: new Set() }];
  return vmsBySimulation.get(simulation) ?? vmsBySimulation.set(simulation, new Map(EXISTING_VMS.map(create))).get(simulation)!;
}

/** A request takes time on its way there, and on its way back. A process that is killed meanwhile may or may not have had an effect. */
async function request<T>(act: (vms: Map<string, VsphereVm>) => T): Promise<T> {
  await takeTime(200);
  const result = act(getVsphereVms(currentProcess().simulation));
  await takeTime(200);
  return result;
}

function openDriver({ listVms }: CloudContext): CloudDriver {
  const identify = ({ id, isRunning, tag }: VsphereVm): Instance[] => {
    const row = listVms().find(({ instance }) => instance.id === id);
    const owner = row === undefined ? tag : { vmId: row.id, generation: row.instance.generation };
    return owner === undefined ? [] : [{ ...owner, id, state: isRunning ? "running" : "stopped", tunnelEndpoint: null }];
  };
  const change = (id: string, act: (vm: VsphereVm) => unknown): Promise<void> =>
    request((vms) => {
      const vm = vms.get(id);
      if (vm === undefined || identify(vm).length === 0) throw invalid("id", `VM ${id} does not belong to this cluster`);
      act(vm);
    });
  const describe = (vm: VsphereVm) =>
    ({ id: vm.id, name: vm.id, state: vm.bar ? "moved" : vm.isRunning ? "running" : "stopped", cpus: 1, memoryMib: 128 }) as const;
  const { simulation } = currentProcess();
  return {
    check: () => request(() => {}),
    list: () => request((vms) => [...vms.values()].flatMap(identify)),
    launch: ({ vmId, generation }) =>
      request((vms) => {
        const id = `new-${vmId}-${generation}`;
        if (!vms.has(id)) vms.set(id, { id, isRunning: false, boots: 0, snapshots: new Set(), tag: { vmId, generation } });
        return identify(vms.get(id)!)[0]!;
      }),
    prepareStart: (id, claim) =>
      change(id, (vm) => {
        if (vm.bar && (vm.bar.vmId !== claim.vmId || vm.bar.generation >= claim.generation))
          throw precondition("original-barred", "it has moved");
        delete vm.bar;
      }),
    start: (id) =>
      change(id, (vm) => {
        if (vm.bar) throw precondition("vsphere-failed", "no host has enough CPU");
        if (!vm.isRunning) Object.assign(vm, { isRunning: true, boots: vm.boots + 1 });
      }),
    stop: (id) => change(id, (vm) => (vm.isRunning = false)),
    reboot: (id) => change(id, () => {}),
    async terminate(id) {
      if (getVsphereVms(simulation).has(id)) await change(id, () => getVsphereVms(simulation).delete(id));
      return "terminated";
    },
    snapshots: {
      create: (id, key) => change(id, ({ snapshots }) => snapshots.add(key)),
      delete: (id, key) => change(id, ({ snapshots }) => snapshots.delete(key)),
      readContentId: (id) => request((vms) => String(vms.get(id)?.boots)),
      revert: (id, key) =>
        change(id, (vm) => {
          if (!vm.snapshots.has(key)) throw precondition("snapshot-disk-lost", "the snapshot has been deleted");
          vm.isRunning = false;
        }),
    },
    inventory: createInventory(() => [...getVsphereVms(simulation).values()].map(describe), DISK_FILE.content.length),
    images: { upload: ({ key }) => request(() => `[ds] ${key}.vmdk`), discard: () => request(() => {}) },
    close: async () => {},
  };
}

export const VsphereDriver = function (context: CloudContext): CloudDriver {
  return openDriver(context);
};

export const openVsphereVm: typeof importing.openVsphereVm = async (context, { instanceId, shutsDown, movesHome }) => {
  const { id: vmId } = context.task.object;
  const generation = context.view().vms.get(vmId)?.generation ?? 0;
  const use = <T>(act: (vm: VsphereVm) => T): Promise<T> =>
    request((vms) => {
      if (!vms.has(instanceId)) throw precondition("import-source-changed", "the VM is gone");
      return act(vms.get(instanceId)!);
    });
  if (shutsDown) await use((vm) => (vm.isRunning = false));
  if (movesHome) await use((vm) => vm.isRunning || (vm.bar = { vmId, generation: Math.max(generation, vm.bar?.generation ?? 0) }));
  const boots = await use((vm) => vm.boots);
  return {
    async copyDisk({ address, pool, volume }) {
      const source = { name: address, format: "raw", file: { path: DISK_FILE.path, offset: 0, length: DISK_FILE.content.length } } as const;
      const options = { ...toCreateOptions(context, volume, address), format: volume.format, sizeBytes: volume.sizeBytes };
      return (await importDisk(pool, volume.file, source, options)).sizeBytes;
    },
    verify: () =>
      use((vm) => {
        if (vm.isRunning || vm.boots !== boots || (movesHome && !vm.bar))
          throw precondition("original-powered-on", "the original was powered on");
      }),
    close: async () => {},
  };
};
