/**
 * A VM that is backed up in the middle of a change, or restored without one of its disks, can have settings that contradict each other. A restore
 * gives up such a setting instead of the VM. Only those in this table can go: none of them selects data or grants access. Pure.
 */
import type { Violation } from "../../base/errors.ts";
import { SERVICE_ENV_PATH } from "../service/context.ts";
import type { DiskDefinition, NicDefinition, VmDefinition } from "../vm/vm.ts";

/** `index`: of the disk or NIC in the violation's field. */
type Repair = (definition: VmDefinition, index: number) => VmDefinition;

function omit<T extends object>(value: T, key: keyof T): T {
  return Object.fromEntries(Object.entries(value).filter(([name]) => name !== key)) as T;
}

function unset(field: keyof VmDefinition): Repair {
  return (definition) => omit(definition, field);
}

function unsetOfDisk(field: keyof DiskDefinition): Repair {
  return (definition, index) => ({ ...definition, disks: definition.disks.map((disk, i) => (i === index ? omit(disk, field) : disk)) });
}

function unsetOfNic(field: keyof NicDefinition): Repair {
  return (definition, index) => ({ ...definition, nics: definition.nics.map((nic, i) => (i === index ? omit(nic, field) : nic)) });
}

/** By the field of a violation, without its index. */
const REPAIRS: ReadonlyMap<string, Repair> = new Map<string, Repair>([
  ["cpu-pinning", unset("cpuPinning")],
  ["max-cpus", unset("maxCpus")],
  ["max-memory", unset("maxMemoryMib")],
  ["sockets", unset("sockets")],
  ["threads", unset("threads")],
  ["machine-type", unset("machineType")],
  ["boot-order", unset("bootOrder")],
  ["start-delay", unset("startDelay")],
  ["target-image", unset("targetImage")],
  ["boot.root", (definition) => ({ ...definition, boot: definition.boot && omit(definition.boot, "root") })],
  ["disks[].serial", unsetOfDisk("serial")],
  ["disks[].limits", unsetOfDisk("limits")],
  ["nics[].slot", unsetOfNic("slot")],
  ["nics[].target", unsetOfNic("target")],
  [
    "disks[].bus",
    (definition) => ({ ...definition, disks: definition.disks.map((disk) => (disk.bus === "pvscsi" ? { ...disk, bus: "scsi" } : disk)) }),
  ],
  // A service adds this file to those that its members may have. It was written at the first boot.
  [
    "context.files",
    ({ context, ...rest }) => ({
      ...rest,
      ...(context && { context: { ...context, files: omit(context.files ?? {}, SERVICE_ENV_PATH) } }),
    }),
  ],
]);

/**
 * Resolves as many violations as it can, one at a time, because a repair may resolve or reveal others.
 * @returns a warning for each repair. The caller must still validate the definition.
 */
export function repairDefinition(
  stored: VmDefinition,
  listViolations: (definition: VmDefinition) => readonly Violation[],
): { definition: VmDefinition; warnings: string[] } {
  let definition = stored;
  const warnings: string[] = [];
  const tried = new Set<string>();
  for (;;) {
    const violation = listViolations(definition).find(({ field }) => !tried.has(field) && REPAIRS.has(toKey(field)));
    if (violation === undefined) return { definition, warnings };
    const { field, message } = violation;
    tried.add(field);
    definition = REPAIRS.get(toKey(field))!(definition, Number(/\[(\d+)\]/.exec(field)?.[1]));
    warnings.push(`the VM is restored without the backup's \`${field}\` setting (${message})`);
  }
}

function toKey(field: string): string {
  return field.replace(/\[\d+\]/, "[]");
}
