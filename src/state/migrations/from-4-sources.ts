/** Binds each `POOL/FILE` of a stored definition to a volume, and stores which volumes are public. */
import { getRows, mapRows, omitFields, setRows, type StoredTables } from "./migration.ts";

interface OldVolume {
  id: string;
  role: { kind: string };
  name?: string;
  pool: string;
  file: string;
  nodeId: string | null;
  vdc: string;
  vmId: string | null;
  lastVmId?: string;
  lastWriterVdc?: string;
  state: string;
  source: string | { code: string; values?: { reference?: string } };
}

interface OldDisk {
  volumeId?: string;
  source: string | null;
  clone: boolean;
  readonly: boolean;
  format: string;
  save?: string;
}

interface OldDefinition {
  vdc?: string;
  boot: { kernel: string; initrd: string | null } | null;
  disks: OldDisk[];
}

interface OldVm {
  definition: OldDefinition;
  nextDefinition?: OldDefinition;
  reservedDefinition?: OldDefinition;
  plugging?: { disks: OldDisk[] };
  homeNodeId: string | null;
}

type Row = OldVolume & { groupId?: string };

/** The names that roost gave to disks. */
const GENERATED = /^(?:vol-[0-9a-f-]{36}[a-z-]*|vm-[\w-]+-[a-z]+)\.(?:raw|qcow2)$/;

export function bindSources(original: StoredTables): StoredTables {
  const files = new Files(original);
  let tables = mapRows<OldVm>(original, "vms", (vm) => bindVm(files, vm));
  tables = mapRows<{ vm: OldVm }>(tables, "trash", (row) => ({ ...row, vm: bindVm(files, row.vm) }));
  tables = mapRows<{ roles: { definition: OldDefinition }[] }>(tables, "services", (service) => ({
    ...service,
    roles: service.roles.map((role) => ({ ...role, definition: bindDefinition(files, role.definition, true) })),
  }));
  type OldTask = { vdc: string; endedAtMs: number | null; copy?: { destination: { disks?: OldDisk[] } } };
  tables = mapRows<OldTask>(tables, "tasks", (task) => {
    const { copy, vdc } = task;
    if (task.endedAtMs !== null || copy?.destination.disks === undefined) return task;
    const disks = copy.destination.disks.map((disk) => bindDisk(files, disk, vdc, true));
    return { ...task, copy: { ...copy, destination: { ...copy.destination, disks } } };
  });
  type OldSnapshot = { config: { definition: OldDefinition } | null; disks: { sourceVolumeId: string }[] };
  tables = mapRows<OldSnapshot>(tables, "snapshots", ({ config, disks, ...snapshot }) => ({
    ...snapshot,
    config: config && { ...config, definition: bindDefinition(files, config.definition, false) },
    disks: disks.map((disk) => {
      const { role, name = "" } = files.rows.get(disk.sourceVolumeId) ?? {};
      return role?.kind === "standalone" ? { ...disk, standaloneName: name } : disk;
    }),
  }));
  return setRows(
    tables,
    "volumes",
    [...files.rows].map(([id, row]) => [id, describeOwner(files, row)]),
  );
}

function bindVm(files: Files, vm: OldVm): OldVm {
  const { definition, nextDefinition, reservedDefinition, plugging, homeNodeId } = vm;
  const bound = {
    ...vm,
    definition: bindDefinition(files, definition, true),
    ...(nextDefinition && { nextDefinition: bindDefinition(files, nextDefinition, true) }),
    ...(reservedDefinition && { reservedDefinition: bindDefinition(files, reservedDefinition, true) }),
    ...(plugging && {
      plugging: { ...plugging, disks: plugging.disks.map((disk) => bindDisk(files, disk, definition.vdc ?? "default", true)) },
    }),
  };
  for (const { source, clone, readonly } of [...definition.disks, ...(nextDefinition?.disks ?? [])])
    if (source !== null && !clone && !readonly && homeNodeId !== null) files.locate(source, homeNodeId, definition.vdc ?? "default");
  return bound;
}

/** @param addsRows false for a snapshot. What it names without an ID is resolved when it is used, as it was before. */
function bindDefinition(files: Files, definition: OldDefinition, addsRows: boolean): OldDefinition {
  const { boot, vdc = "default" } = definition;
  const bind = (reference: string | null): string | undefined =>
    reference === null ? undefined : (files.find(reference) ?? (addsRows ? files.add(reference, vdc, "ready", null) : undefined));
  return {
    ...definition,
    boot: boot && { ...boot, ...omitUnset({ kernelId: bind(boot.kernel), initrdId: bind(boot.initrd) }) },
    disks: definition.disks.map((disk) => bindDisk(files, disk, vdc, addsRows)),
  };
}

function bindDisk(files: Files, disk: OldDisk, vdc: string, addsRows: boolean): OldDisk {
  const { source, clone, format, save, volumeId = "" } = disk;
  const isManagedName = source !== null && /^[^/]+\/(?:image-[a-z0-9.-]+|vol-[0-9a-f-]{36}\.\w+)$/.test(source);
  const isCopied = clone && (files.rows.get(volumeId)?.state ?? "planned") !== "planned";
  const addSource = (): string | undefined =>
    // Such a source has been deleted.
    !addsRows || (isManagedName && isCopied && save !== source)
      ? undefined
      : files.add(source!, vdc, isManagedName && clone ? "planned" : "ready", clone ? null : format);
  const sourceId = source === null ? undefined : (files.find(source) ?? addSource());
  const saveId = save === undefined ? undefined : (files.find(save) ?? (addsRows ? files.add(save, vdc, "planned", null) : undefined));
  return { ...disk, ...omitUnset({ sourceId, saveId }) };
}

function omitUnset(fields: Record<string, string | undefined>): Record<string, string> {
  return Object.fromEntries(Object.entries(fields).filter((entry): entry is [string, string] => entry[1] !== undefined));
}

function describeOwner(files: Files, row: Row): object {
  const { vmId, lastVmId, vdc, role, file, source, lastWriterVdc } = row;
  const isPublic = vmId === null && lastVmId === undefined && vdc === "default" && role.kind !== "in-place" && !GENERATED.test(file);
  // A disk that has been taken over, or is being.
  const reference = typeof source === "object" && source.code === "copy-of-disk" ? source.values?.reference : undefined;
  const sourceId = reference === undefined ? undefined : files.find(reference);
  return {
    ...omitFields(row, ["lastWriterVdc"]),
    ...(isPublic && { isPublic }),
    ...(lastWriterVdc !== undefined && (isPublic || role.kind === "in-place") && { writerVdc: lastWriterVdc }),
    ...(files.rows.get(sourceId ?? "")?.vmId === null && { sourceId }),
  };
}

/** The volumes, in which files with the same name form a group. */
class Files {
  readonly rows: Map<string, Row>;
  readonly #byName = new Map<string, Row[]>();
  readonly #isSharedByPool: ReadonlyMap<string, boolean>;
  #addedCount = 0;

  constructor(tables: StoredTables) {
    this.rows = new Map(getRows<Row>(tables, "volumes"));
    const pools = [...getRows<{ name: string; shared: boolean }>(tables, "pools").values()];
    this.#isSharedByPool = new Map(pools.map(({ name, shared }) => [name, shared]));
    for (const row of [...this.rows.values()].toSorted((a, b) => (a.id < b.id ? -1 : 1))) if (row.state !== "deleting") this.#put(row);
  }

  find(reference: string): string | undefined {
    return this.#byName.get(reference)?.[0]?.id;
  }

  /** Returns nothing for a host block device, or if the pool is gone. */
  add(reference: string, vdc: string, state: string, format: string | null): string | undefined {
    const [pool = "", ...path] = reference.split("/");
    if (!this.#isSharedByPool.has(pool)) return undefined;
    const id = `00000000-0000-8000-8004-${(++this.#addedCount).toString(16).padStart(12, "0")}`;
    const unknown = { format, sizeBytes: null, source: "", createdAtMs: 0, revision: 0 };
    this.#put({ id, role: { kind: "in-place" }, pool, file: path.join("/"), nodeId: null, vdc, vmId: null, state, ...unknown });
    return this.find(reference);
  }

  /** In a local pool, a file that a VM writes to gets a row for the VM's node. */
  locate(reference: string, nodeId: string, vdc: string): void {
    const rows = this.#byName.get(reference) ?? [];
    const unplaced = rows.find((row) => row.nodeId === null && row.role.kind === "in-place");
    if (unplaced === undefined || this.#isSharedByPool.get(unplaced.pool) !== false || rows.some((row) => row.nodeId === nodeId)) return;
    this.#put({ ...unplaced, id: `${unplaced.id}-${rows.length}`, nodeId, vdc });
  }

  #put(row: Row): void {
    const reference = `${row.pool}/${row.file}`;
    const groupId = this.find(reference);
    const grouped = groupId === undefined ? row : { ...row, groupId };
    this.rows.set(row.id, grouped);
    this.#byName.set(reference, [...(this.#byName.get(reference) ?? []), grouped]);
  }
}
