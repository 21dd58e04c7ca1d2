/** What the cluster knows about a running guest. It is a part of the VM's claim, so it ends with it. */
import type { Guest } from "./records.ts";
import type { Vm } from "./vm.ts";

const NO_GUEST: Guest = Object.freeze({});

/** Empty if the VM has no claim. */
export function getGuest({ claim }: Pick<Vm, "claim">): Readonly<Guest> {
  return claim?.guest ?? NO_GUEST;
}

/** Sets the given fields, and removes those given as undefined. A VM without a claim has no guest, and is returned as it is. */
export function updateGuest(vm: Vm, changes: { [Field in keyof Guest]?: Guest[Field] | undefined }): Vm {
  if (vm.claim === null) return vm;
  const { guest: before, ...claim } = vm.claim;
  const fields = Object.entries({ ...before, ...changes }).filter(([, value]) => value !== undefined);
  return { ...vm, claim: fields.length === 0 ? claim : { ...claim, guest: Object.fromEntries(fields) } };
}

/** Whether roost would start the VM if it were not running. */
export function isMeantToRun(vm: Pick<Vm, "claim" | "desired">): boolean {
  return vm.desired.power === "on" && !vm.desired.deleted && getGuest(vm).staysOff !== true;
}
