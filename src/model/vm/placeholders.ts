/** Placeholders in a VM's hostname and user data, for values that the cluster assigns when it creates the VM. Pure. */
import type { View } from "../view.ts";
import { expandUserData } from "./stored-user-data.ts";
import type { ContextDefinition, Vm } from "./vm.ts";

/** They consist of word characters, so they need no quoting in YAML, JSON or a shell script. */
const PLACEHOLDER = /__ROOST_(?:VM_(NAME|NUMBER)|NIC(\d{1,2})_(IP|MAC))__/g;

export const VM_NAME_PLACEHOLDER = "__ROOST_VM_NAME__";
export const VM_NUMBER_PLACEHOLDER = "__ROOST_VM_NUMBER__";

/** @param index of the NIC in the definition */
export function formatNicPlaceholder(index: number, key: "IP" | "MAC"): string {
  return `__ROOST_NIC${index}_${key}__`;
}

/** Replaces each placeholder with a digit, so that the rest of the text can be validated. */
export function maskPlaceholders(text: string): string {
  return text.replaceAll(PLACEHOLDER, "0");
}

/**
 * Returns the context as the guest gets it, with its stored user data. A placeholder for an address that the VM does not have stays, because an
 * empty word could change the meaning of a command.
 */
export function resolveGuestContext(
  view: Pick<View, "userData">,
  { number, definition }: Pick<Vm, "number" | "definition">,
): ContextDefinition {
  const { context = {} } = expandUserData(view, definition);
  const fill = (text: string): string =>
    text.replaceAll(PLACEHOLDER, (placeholder, ofVm?: string, index?: string, ofNic?: string) => {
      if (ofVm !== undefined) return ofVm === "NAME" ? definition.name : String(number);
      const nic = definition.nics[Number(index)];
      return (ofNic === "IP" ? nic?.ip : nic?.mac) || placeholder;
    });
  const { hostname, userData } = context;
  return {
    ...context,
    ...(hostname !== undefined && { hostname: fill(hostname) }),
    ...(userData !== undefined && { userData: fill(userData) }),
  };
}
