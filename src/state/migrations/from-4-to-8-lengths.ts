/**
 * Gives volumes what 0.1.0 knew for certain about their files. The size of a disk may be ahead of its file, because it grew only at the next start,
 * so nodes measure those after the upgrade.
 */
import { getRows, mapRows, type StoredTables } from "./migration.ts";

interface StoredVolume {
  role: { kind: string };
  pool: string;
  file: string;
  nodeId: string | null;
  sizeBytes: number | null;
  format: string | null;
  state: string;
}

interface StoredVm {
  definition: { disks: { source: string | null; clone: boolean; readonly: boolean; format: string }[] };
  homeNodeId: string | null;
  history: { state: string }[];
  hardware?: string;
}

export function recordKnownLengths(tables: StoredTables): StoredTables {
  const trashed = [...getRows<{ vm: StoredVm }>(tables, "trash").values()].map(({ vm }) => vm);
  const vms = [...getRows<StoredVm>(tables, "vms").values(), ...trashed];
  // A guest may have written any header to these, so they must not be probed.
  const rawWrites = Map.groupBy(
    vms
      .filter(({ history, hardware }) => hardware !== undefined || history.some(({ state }) => state === "running"))
      .flatMap(({ definition, homeNodeId }) => definition.disks.map((disk) => ({ ...disk, homeNodeId })))
      .filter(({ clone, readonly, format }) => !clone && !readonly && format === "raw"),
    ({ source }) => source,
  );
  return mapRows<StoredVolume>(tables, "volumes", (volume) => {
    const { role, pool, file, nodeId, sizeBytes, format, state } = volume;
    const reference = `${pool}/${file}`;
    // The node that copied it has reported its size, and nothing writes to it.
    if (role.kind === "snapshot" && state === "ready" && format !== null && (sizeBytes ?? 0) > 0)
      return { ...volume, measured: { reference, format, lengthBytes: sizeBytes } };
    const isWrittenRaw = rawWrites.get(reference)?.some(({ homeNodeId }) => (nodeId ?? homeNodeId) === homeNodeId) === true;
    return role.kind === "in-place" && isWrittenRaw ? { ...volume, measured: { reference, format: "raw", lengthBytes: 0 } } : volume;
  });
}
