/** Gives UEFI and TPM state its rows, and moves what a VM knew about the data of its disks into their volumes. */
import { getRows, mapRows, omitFields, setRows, type StoredTables } from "./migration.ts";

interface OldDisk {
  volumeId?: string;
  pool: string;
  format: string;
  nvramPool?: string;
  source: string | null;
  clone: boolean;
  readonly: boolean;
  target: string;
}

interface OldDefinition {
  vdc?: string;
  firmware?: "uefi" | "uefi-secure";
  tpm?: true;
  disks: OldDisk[];
}

interface OldVm {
  id: string;
  definition: OldDefinition;
  nextDefinition?: OldDefinition;
  plugging?: { disks: OldDisk[] };
  homeNodeId: string | null;
  instance?: object;
  isCanary?: true;
  history: { state: string }[];
  written?: Record<string, number>;
  givenUp?: string[];
  createdAtMs: number;
  revision: number;
}

type Volumes = Map<string, { vmId: string | null; pool: string; format: string | null }>;

const FIRMWARE_TARGETS = { uefi: "nvram", "uefi-secure": "nvramsecure" };
const MOVED_FIELDS = ["written", "givenUp"];

export function moveContentToVolumes(original: StoredTables): StoredTables {
  const volumes: Volumes = new Map(getRows(original, "volumes"));
  const migrate = (vm: OldVm): object => {
    followDisks(volumes, vm);
    addNvramRows(volumes, vm);
    recordContent(volumes, vm);
    return omitFields(vm, MOVED_FIELDS);
  };
  const tables = mapRows<{ vm: OldVm }>(mapRows(original, "vms", migrate), "trash", (row) => ({ ...row, vm: migrate(row.vm) }));
  return setRows(tables, "volumes", volumes);
}

function isOwnDisk({ clone, source }: OldDisk): boolean {
  return clone || source === null;
}

/** A disk's row kept its first pool and format if those changed before the disk was created. The file is where the definition says. */
function followDisks(volumes: Volumes, { id: vmId, definition, nextDefinition }: OldVm): void {
  for (const { volumeId, target, pool, format } of [...(nextDefinition?.disks ?? []), ...definition.disks].filter(isOwnDisk)) {
    const id = volumeId ?? `${vmId}-${target}`;
    const row = volumes.get(id);
    if (row?.vmId === vmId) volumes.set(id, { ...row, pool, format });
  }
}

/** Only a move or a restore had given it a row, and the definition decided on the pool even then. */
function addNvramRows(volumes: Volumes, vm: OldVm): void {
  const { id: vmId, definition, nextDefinition, homeNodeId, createdAtMs, revision, isCanary } = vm;
  for (const { firmware, tpm, disks, vdc = "default" } of [nextDefinition ?? definition, definition]) {
    const host = disks.find((disk) => isOwnDisk(disk) && !disk.readonly);
    if (host === undefined) continue;
    // A TPM that was removed has left its file behind.
    const hasTpm = tpm === true || vm.givenUp?.includes("tpm") === true;
    for (const target of [...(firmware === undefined ? [] : [FIRMWARE_TARGETS[firmware]]), ...(hasTpm ? ["tpm"] : [])]) {
      const id = `${vmId}-${target}`;
      const file = { id, file: `vm-${id}.raw`, nodeId: null, sizeBytes: null, format: "raw", source: "" };
      const rest = { role: { kind: "disk" }, vdc, vmId, state: homeNodeId === null ? "planned" : "ready", createdAtMs, revision };
      const row = volumes.get(id) ?? { ...file, ...rest, ...(isCanary && { isCanary }) };
      volumes.set(id, { ...row, pool: host.nvramPool ?? host.pool });
    }
  }
}

function recordContent(volumes: Volumes, vm: OldVm): void {
  const { id: vmId, definition, nextDefinition, plugging, written, givenUp = [] } = vm;
  // A VM that roost had not started, such as an adopted one, had only its history.
  const since = written === undefined && vm.instance === undefined && vm.history.some(({ state }) => state === "running") ? 0 : undefined;
  const disks = [...definition.disks, ...(plugging?.disks ?? []), ...(nextDefinition?.disks ?? [])].filter(isOwnDisk);
  const ids = new Map(disks.map(({ volumeId, target }) => [volumeId ?? `${vmId}-${target}`, target])).set(`${vmId}-tpm`, "tpm");
  for (const [id, target] of ids) {
    const row = volumes.get(id);
    if (row?.vmId !== vmId) continue;
    const isCurrent = target === "tpm" ? definition.tpm === true : definition.disks.some((disk) => disk.target === target);
    const writtenSince = written?.[target] ?? (isCurrent ? since : undefined);
    const content = writtenSince === undefined ? givenUp.includes(target) && { isGivenUp: true } : { writtenSince };
    volumes.set(id, { ...row, ...content });
  }
}
