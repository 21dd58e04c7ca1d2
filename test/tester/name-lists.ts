/** A deleted VM's name leaves the firewalls, load balancers and floating IPs that list it. An undeleted VM gets its firewalls back. */
import { isDeepStrictEqual } from "node:util";
import { getVdcName } from "../../src/model/access/vdc.ts";
import type { Firewall } from "../../src/model/network/firewall.ts";
import type { View } from "../../src/model/view.ts";
import type { NameList } from "../../src/model/vm/name-lists.ts";
import type { Vm } from "../../src/model/vm/vm.ts";
import { isUnfinishedClone } from "./dry-run.ts";
import { isExcused } from "./excuses.ts";
import type { Watcher } from "./state.ts";

type List = NameList & { id?: string };

export function watchNameLists(view: View, fail: (violation: string) => void): Watcher {
  const findLists = ({ definition }: Vm): List[] =>
    [...view.firewalls.values(), ...view.loadBalancers.values(), ...view.floatingIps.values()].filter(
      ({ vdc = getVdcName(definition), vms }) => vdc === getVdcName(definition) && vms.includes(definition.name),
    );
  const listIdsByDeletedVm = new Map<string, (string | undefined)[]>();
  return ({ command }) => {
    if (command.type === "cluster.recover") listIdsByDeletedVm.clear();
    const named = [...view.vms.values()].map((vm) => ({ vm, lists: findLists(vm), isUnfinished: isUnfinishedClone(view, vm.id) }));
    return () => {
      for (const { vm, lists, isUnfinished } of named) {
        const { name } = vm.definition;
        if (view.vms.has(vm.id) || view.vmIdByName.has(name)) continue;
        listIdsByDeletedVm.set(
          vm.id,
          lists.map(({ id }) => id),
        );
        for (const list of findLists(vm)) {
          const isBorrowed = lists.find(({ id }) => id === list.id)?.borrowedNames?.includes(name) === true;
          if (!isExcused("name that waits for another VM", isUnfinished || isBorrowed))
            fail(`identity: ${list.name} still lists the deleted VM ${name}`);
        }
      }
      const back = command.type === "vm.undelete" ? view.vms.get(command.vmId) : undefined;
      for (const { id, name, vms } of back === undefined ? [] : view.firewalls.values())
        if (listIdsByDeletedVm.get(back!.id)?.includes(id) === true && !vms.includes(back!.definition.name))
          fail(`identity: ${back!.definition.name} has left the trash without firewall ${name}`);
    };
  };
}

/** Whether a cluster-wide firewall has only followed the VMs with these names. */
export function hasOnlyFollowed(before: Firewall | undefined, after: Firewall | null, names: readonly string[]): boolean {
  const omitOwn = (row: Firewall): object => {
    const vms = row.vms.filter((name) => !names.includes(name));
    return { ...row, vms, deletedVms: [], borrowedNames: [], revision: 0 };
  };
  const isSame = before !== undefined && after !== null && before.vdc === undefined && isDeepStrictEqual(omitOwn(before), omitOwn(after));
  return isExcused("firewall that names a tenant's VM", isSame);
}
