/** What the dry run of a create says about HA. */
import type { Vm__Output } from "../gen/roost/v1/vm.ts";

/** Returns the VM's own warnings, and one more if it would not be HA-protected for another reason that the user did not choose. */
export function listPlannedWarnings({ name, warnings, ha }: Vm__Output): string[] {
  const isCovered = ha === null || ["protected", "not-running", "ha-off", "local-disk"].includes(ha.code);
  return [...warnings, ...(isCovered ? [] : [`would not be HA-protected: ${ha.reason}`])].map((text) => `${name}: ${text}`);
}
