/** Checks the records as a backup's manifest is checked, because anyone who can write to a pool may have written them. */
import { validateStoredDefinition } from "../../controllers/backup/restore-config.ts";
import { findHostDependencies } from "../../hypervisor/libvirt/xml/guest-hardware.ts";
import { listOpenDifferences } from "../../model/recovery/compare.ts";
import { findVmOrTrashed } from "../../model/recovery/places.ts";
import type { PoolRecord } from "../../model/recovery/records.ts";
import type { TakeOverRequest } from "../../model/recovery/take-over.ts";
import type { View } from "../../model/view.ts";
import { isValidLayout } from "../../model/vm/machine-layout.ts";
import { isValidName } from "../../model/vm/validator.ts";
import { isFileName } from "../../storage/names.ts";
import { deriveRecord } from "../../model/recovery/derive.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import type { VmDefinition } from "../../model/vm/vm.ts";

const MAX_REASON_LENGTH = 200;

export function judgeRecords(view: View): Pick<TakeOverRequest, "invalid" | "unsafeHardware"> {
  const records = listOpenDifferences(view).flatMap((one) => (one.is === "newer" ? { name: one.name, record: one.stored.record } : []));
  return {
    invalid: records.flatMap(({ name, record }) => {
      const reason = validateRecord(view, record);
      return reason === null ? [] : { name, reason: reason.slice(0, MAX_REASON_LENGTH).toWellFormed() };
    }),
    unsafeHardware: records.filter(({ record }) => !hasSafeHardware(view, record)).map(({ name }) => name),
  };
}

/** Null if it is valid. */
function validateRecord(view: View, record: PoolRecord): string | null {
  if (!isValidName(record.vdc)) return "vdc: expected a name";
  if (record.kind === "volume") {
    if (!isFileName(record.file)) return "file: expected the name of a file in the pool";
    if (record.name !== undefined && !isFileName(record.name)) return "name: expected a name";
    return (record.sizeBytes ?? 0) < 0 ? "size: expected 0 or more" : null;
  }
  if (record.kind === "snapshot" && !isFileName(record.name)) return "name: expected a name";
  // It is written into the cloud-init seed.
  if (!/^[\w-]{1,64}$/.test(record.config?.instanceId ?? record.id)) return "instance ID: expected an ID";
  const known = listRecordedDefinitions(deriveRecord(view, record));
  // The state may have a definition that today's rules would refuse.
  for (const definition of listRecordedDefinitions(record).filter((one) => !known.some((other) => isDeepEqual(one, other)))) {
    // An undo's definition has only the disks that were replaced.
    const checked = validateStoredDefinition(definition, { vmId: record.id, isDiskList: record.kind === "snapshot" });
    if (!checked.ok) return checked.violations.map(({ field, message }) => `${field}: ${message}`).join("; ");
  }
  return null;
}

function listRecordedDefinitions(record: PoolRecord | null): VmDefinition[] {
  if (record === null || record.kind === "volume") return [];
  return [record.config?.definition, record.kind === "vm" ? record.nextDefinition : undefined].filter((one) => one !== undefined);
}

/** libvirt acts on the XML as root, and not even an admin may run code on a host. */
function hasSafeHardware(view: View, record: PoolRecord): boolean {
  const { hardware, layout } = (record.kind === "volume" ? null : record.config) ?? {};
  const known = findVmOrTrashed(view, record.kind === "snapshot" ? record.source.id : record.id)?.hardware;
  const isXmlSafe = hardware === undefined || hardware === known || findHostDependencies(hardware).length === 0;
  return isXmlSafe && (layout === undefined || isValidLayout(layout));
}
