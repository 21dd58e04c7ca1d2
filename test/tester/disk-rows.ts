/** A VM's definition and a volume's row both say where a file is. Nodes read the first, and the doctor, the trash and copies the second. */
import type { View } from "../../src/model/view.ts";
import { listDefinitions } from "../../src/model/vm/vm.ts";
import { listNvramDisks } from "../../src/model/volume/nvram.ts";
import { isOwnDisk } from "../../src/model/volume/own-disk.ts";
import { findAttachedVolume } from "../../src/model/volume/volume.ts";
import type { Watcher } from "./state.ts";

export function watchDiskRows(view: View, fail: (violation: string) => void): Watcher {
  return ({ command }) =>
    ({ changes }) => {
      const vmIds = changes.flatMap(({ table, key, row }) => (table === "vms" ? key : table === "volumes" ? (row?.vmId ?? []) : []));
      for (const vm of new Set(vmIds.flatMap((id) => view.vms.get(id) ?? []))) {
        if (vm.instance !== undefined) continue;
        for (const disk of listDefinitions(vm).flatMap((one) => [...one.disks.filter(isOwnDisk), ...listNvramDisks(one)])) {
          const row = findAttachedVolume(view, vm.id, disk);
          if (row === undefined || (row.pool === disk.pool && row.format === disk.format)) continue;
          const where = `${disk.format} in ${disk.pool}, but its row has ${row.format} in ${row.pool}`;
          fail(`volume: after ${command.type}, ${disk.target} of ${vm.definition.name} is ${where}`);
        }
      }
    };
}
