/**
 * A block pool's record of its volumes, stored in the pool itself. It is kept twice, each time as a header line and a line of JSON, so that it
 * survives a torn write or a corrupted sector, and an operator can read it with `head`.
 */
import { hash } from "node:crypto";
import { damaged, exhausted, unavailable } from "../../base/errors.ts";
import { flag, list, object, objectSchema, oneOf, optional, text, tuple, wholeNumber } from "../../base/schema.ts";
import { parseJsonAs } from "../../base/text/json.ts";
import { MIB } from "../../base/units.ts";
import { type MarkRecord, markRecordSchema } from "../generation-marks.ts";
import { isFileName } from "../names.ts";
import type { StorageOwner } from "../ownership.ts";
import type { VolumeFormat, VolumeHolder } from "../pool.ts";
import { BLOCK_BYTES, type RawDevice } from "./raw-device.ts";

const COPY_BYTES = 8 * MIB;
export const CATALOG_BYTES = 2 * COPY_BYTES;
/** The last block, which the second copy leaves free. */
const HEARTBEAT_OFFSET = CATALOG_BYTES - BLOCK_BYTES;
const HEADER = /^roost-catalog (\d+) (\d{1,7}) (\w{64})\n/;

export interface Catalog extends StorageOwner {
  /** Names that start with a dot are the pool's own. */
  volumes: Map<string, BlockVolume>;
  /** Devices that are being filled or removed, with the node that does so. Nothing else is ever removed from the store. */
  scratch: Map<string, string>;
  users: DeviceUser[];
  /** By owner. */
  marks: Map<string, MarkRecord>;
  /** By owner: the lowest generation that may still attach its volumes. */
  fences: Map<string, number>;
  /** By name (../records.ts). */
  records: Map<string, string>;
}

export interface BlockVolume {
  /** Its name in the store, which is never used again. */
  device: string;
  format: VolumeFormat;
  /** What a guest sees. */
  sizeBytes: number;
  /** What its device has been extended by, because its qcow2 image had filled it. */
  extraBytes?: number;
  /** Nobody has been allowed to write to it yet. */
  isPristine?: true;
  /** A checkpoint that was taken twice, so it may not be the instant that its backup has. */
  isAmbiguous?: true;
  /** It was adopted, and has not been written to or copied yet (./adoption.ts). `id` is the full name that it had. */
  loan?: { id: string; taskId: string };
}

/** A node's permission to have a device open. */
export interface DeviceUser extends VolumeHolder {
  device: string;
  nodeId: string;
  isWriter: boolean;
  /** Who detached while the device was still open. */
  formerly?: VolumeHolder;
}

const holder = { owner: text, generation: wholeNumber };

const volumeSchema = objectSchema<BlockVolume>({
  device: text,
  format: oneOf("raw", "qcow2"),
  sizeBytes: wholeNumber,
  extraBytes: optional(wholeNumber),
  isPristine: optional(oneOf(true)),
  isAmbiguous: optional(oneOf(true)),
  loan: optional(object({ id: text, taskId: text })),
});

/** Each map is stored as a list of its entries. */
const storedSchema = object({
  poolId: text,
  nodeId: optional(text),
  wwid: optional(text),
  volumes: list(tuple(text, volumeSchema)),
  scratch: list(tuple(text, text)),
  users: list(objectSchema<DeviceUser>({ ...holder, device: text, nodeId: text, isWriter: flag, formerly: optional(object(holder)) })),
  marks: list(tuple(text, markRecordSchema)),
  fences: list(tuple(text, wholeNumber)),
  records: optional(list(tuple(text, text))),
});

/** What `createDeviceName` returns. Such a name is safe in a path, an argument and a device-mapper table, and is never the catalog's own. */
const DEVICE_NAME = /^roost-[\da-f]{12}-[A-Za-z\d.]{0,52}$/;

const RESCUE_HINT = "its volumes are untouched, and `qemu-img convert` can copy them from their devices";

/** Every node that sees a shared pool's LUN can write its catalog, with a valid checksum. Throws `damaged`. */
function parseCatalog(json: string): Catalog {
  const what = "the pool's catalog";
  const { volumes, scratch, users, marks, fences, records, ...owner } = parseJsonAs(storedSchema, json, what, RESCUE_HINT);
  const devices = [...volumes.map(([, { device }]) => device), ...scratch.map(([device]) => device), ...users.map(({ device }) => device)];
  if (!devices.every((device) => DEVICE_NAME.test(device))) throw damaged(`${what} (invalid device name)`, RESCUE_HINT);
  // The pool's own volumes never leave it under their names.
  if (!volumes.every(([name, { sizeBytes }]) => (name.startsWith(".roost-") || isFileName(name)) && sizeBytes >= 0))
    throw damaged(`${what} (invalid volume name or size)`, RESCUE_HINT);
  const maps = { volumes: new Map(volumes), scratch: new Map(scratch), marks: new Map(marks), fences: new Map(fences) };
  return { ...owner, users, ...maps, records: new Map(records) };
}

export function createCatalog(poolId: string): Catalog {
  return { poolId, volumes: new Map(), scratch: new Map(), users: [], marks: new Map(), fences: new Map(), records: new Map() };
}

/** Names a hidden volume that is deleted with this one. */
export function toDependentName({ device }: BlockVolume, label: string): string {
  return `.${device}/${label}`;
}

export function listDependents({ volumes }: Catalog, name: string, labelPrefix = ""): string[] {
  const volume = volumes.get(name);
  return volume === undefined ? [] : [...volumes.keys()].filter((other) => other.startsWith(toDependentName(volume, labelPrefix)));
}

/** The names of the volumes that have such a dependent. */
export function listWithDependents({ volumes }: Catalog, labelPrefix: string): string[] {
  const prefixes = new Set([...volumes.keys()].map((name) => name.slice(0, name.indexOf("/") + 1 + labelPrefix.length)));
  return [...volumes].flatMap(([name, volume]) =>
    !name.startsWith(".") && prefixes.has(toDependentName(volume, labelPrefix)) ? name : [],
  );
}

interface Version {
  offset: number;
  sequence: number;
  checksum: string;
  catalog: Catalog;
}

export class CatalogFile {
  readonly #device: RawDevice;
  #cached: Version | null = null;

  constructor(device: RawDevice) {
    this.#device = device;
  }

  /** Null if none was ever written. The result is shared, so do not change it. */
  async read(): Promise<Catalog | null> {
    return (await this.#readNewest())?.catalog ?? null;
  }

  /** Needs the pool's lock. */
  async write(catalog: Catalog): Promise<void> {
    const body = Buffer.from(`${JSON.stringify(catalog, (_key, value: unknown) => (value instanceof Map ? [...value] : value))}\n`);
    // A catalog that this would refuse to read would take the whole pool down.
    parseCatalog(body.toString());
    // Not from the cache, because the copy that is written last must be intact now.
    const { offset = 0, sequence = 0 } = (await this.#readNewest(null)) ?? {};
    const data = Buffer.concat([Buffer.from(`roost-catalog ${sequence + 1} ${body.length} ${hash("sha256", body)}\n`), body]);
    if (data.length > COPY_BYTES - BLOCK_BYTES)
      throw exhausted("too-many-volumes", "the pool's catalog is full", "delete volumes, or use another pool");
    for (const at of [COPY_BYTES - offset, offset]) await this.#device.write(at, data);
  }

  /** Shows other clusters that the pool is in use. It needs no lock, because only a change matters, and not which node wrote last. */
  writeHeartbeat(nodeId: string): Promise<void> {
    return this.#device.write(HEARTBEAT_OFFSET, Buffer.from(`roost-heartbeat ${nodeId} ${Date.now()} ${performance.now()}\n`));
  }

  readHeartbeat(): Promise<Buffer> {
    return this.#device.read(HEARTBEAT_OFFSET, BLOCK_BYTES);
  }

  /** A reader has no lock, so it can catch another node writing first one copy and then the other. */
  async #readNewest(cached = this.#cached, attempts = 3): Promise<Version | null> {
    const blocks = [await this.#device.read(0, BLOCK_BYTES), await this.#device.read(COPY_BYTES, BLOCK_BYTES)];
    if (blocks.every((block) => block.every((byte) => byte === 0))) return null;
    const headers = blocks.flatMap((block, i) => {
      const [line, sequence, length, checksum = ""] = HEADER.exec(block.toString("latin1")) ?? [];
      return line === undefined
        ? []
        : { offset: i * COPY_BYTES, start: line.length, sequence: Number(sequence), length: Number(length), checksum };
    });
    for (const { start, length, ...header } of headers.toSorted((a, b) => b.sequence - a.sequence)) {
      if (header.checksum === cached?.checksum && header.sequence === cached.sequence) return cached;
      const body = (await this.#device.read(header.offset, Math.min(start + length, COPY_BYTES))).subarray(start);
      if (hash("sha256", body) !== header.checksum) continue;
      return (this.#cached = { ...header, catalog: parseCatalog(body.toString()) });
    }
    if (attempts > 1) return await this.#readNewest(cached, attempts - 1);
    throw unavailable("pool-unavailable", "both copies of the pool's catalog are damaged", RESCUE_HINT);
  }
}
