/** This node's connection to the Ceph pool behind an `rbd` pool, and the small JSON records that the driver keeps there. */
import { mkdir, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { createHash } from "node:crypto";
import { unavailable } from "../../base/errors.ts";
import { settled } from "../../base/failures.ts";
import { writeDurably } from "../../base/files/atomic-write.ts";
import type { Schema } from "../../base/schema.ts";
import { parseJsonAs } from "../../base/text/json.ts";
import type { NetworkAddress } from "../../model/volume/disk.ts";
import type { Pool } from "../../model/pool/pool.ts";
import { parseMonitors } from "../../model/pool/drivers/rbd.ts";
import { type CephCallOptions, CephClient, CephError } from "../ceph/client.ts";
import type { ResolvedOpenOptions } from "../pool.ts";

/** A host can be paused or suspended for a long time, and must still be refused when it wakes up. */
export const BLOCKLIST_SECONDS = 30 * 86_400;

const LIBRBD_OPTIONS = {
  // A snapshot, and even its image, can then be deleted while it has clones.
  rbd_default_clone_format: "2",
  rbd_cache: "false",
};

interface Login {
  client: CephClient;
  auth: NonNullable<NetworkAddress["auth"]>;
}

export class RbdConnection {
  readonly pool: Pool;
  readonly options: ResolvedOpenOptions;
  readonly cephPool: string;
  /** Starts the name of every image and record. The Ceph pool may also hold those of other programs and other clusters. */
  readonly prefix: string;
  #login: Promise<Login> | null = null;
  #entity = "";
  #isClosed = false;

  constructor(pool: Pool, options: ResolvedOpenOptions) {
    this.pool = pool;
    this.options = options;
    this.cephPool = pool.settings?.["pool"] ?? "";
    this.prefix = toPrefix(pool.adoptedId ?? pool.id);
  }

  /** In an RBD name, `@` would start the name of a snapshot. */
  toImage(volume: string): string {
    return this.prefix + volume.replaceAll("@", "%40").replaceAll("/", "%2F");
  }

  async locate(image: string): Promise<NetworkAddress & { format: "raw" }> {
    const hosts = parseMonitors(this.pool.settings?.["monitors"] ?? "") ?? [];
    return { kind: "network", protocol: "rbd", name: `${this.cephPool}/${image}`, hosts, auth: (await this.#logIn()).auth, format: "raw" };
  }

  async client(): Promise<CephClient> {
    return (await this.#logIn()).client;
  }

  /** Runs an operation of ceph/bridge.py. */
  async call<T = void>(
    operation: string,
    args: object,
    { timeoutMs = this.options.limits.toolMs, signal }: CephCallOptions = {},
  ): Promise<T> {
    try {
      return await (await this.client()).call<T>(operation, { pool: this.cephPool, ...args }, { timeoutMs, signal });
    } catch (error) {
      if (signal?.aborted === true)
        throw unavailable("cancelled", `an operation in pool ${this.pool.name} was aborted`, undefined, { cause: error });
      throw error;
    }
  }

  /** Like `call`, but returns null if the image does not exist. */
  find<T>(operation: string, args: object, options?: CephCallOptions): Promise<T | null> {
    return this.call<T>(operation, args, options).catch((error: unknown) => {
      if (hasCode(error, "ENOENT")) return null;
      throw error;
    });
  }

  async read<T>(record: string, schema: Schema<T>): Promise<T | null> {
    const found = await this.#readObject(record);
    return found === null ? null : this.#parse(record, schema, found.text);
  }

  /** Replaces a record atomically, and returns its new value. Null means that it does not exist. `change` runs again if another node was faster. */
  async update<T>(record: string, schema: Schema<T>, change: (value: T | null) => T | null): Promise<T | null> {
    for (;;) {
      const { text: before = null, version = null } = (await this.#readObject(record)) ?? {};
      const value = change(before === null ? null : this.#parse(record, schema, before));
      const text = value === null ? null : JSON.stringify(value);
      if (text === before || (await this.call<boolean>("swap_object", { name: this.prefix + record, text, version }))) return value;
    }
  }

  /** It is final. Otherwise a sweep that is still running would log in again, and leave the key on this host. */
  async close(): Promise<void> {
    this.#isClosed = true;
    const login = (await settled(this.#login)) ?? null;
    this.#login = null;
    login?.client.close();
    if (login !== null) await rm(login.auth.secretPath, { force: true });
  }

  /** Every node has a key that can write these records. */
  #parse<T>(record: string, schema: Schema<T>, json: string): T {
    const hint = `inspect it with \`rados --pool ${this.cephPool} get ${this.prefix}${record} -\``;
    return parseJsonAs(schema, json, `the record ${record} in pool ${this.pool.name}`, hint);
  }

  #readObject(record: string): Promise<{ text: string; version: number } | null> {
    return this.call("read_object", { name: this.prefix + record });
  }

  #logIn(): Promise<Login> {
    if (this.#isClosed) return Promise.reject(unavailable("pool-unavailable", `pool ${this.pool.name} is no longer in use on this node`));
    const entity = this.options.cephEntity?.() ?? `client.${this.pool.settings?.["user"] ?? ""}`;
    // The previous client finishes its calls, and disconnects once it is idle.
    if (entity !== this.#entity) [this.#entity, this.#login] = [entity, null];
    return (this.#login ??= this.#readKey(entity).catch((error: unknown) => {
      this.#login = null;
      throw error;
    }));
  }

  async #readKey(entity: string): Promise<Login> {
    const { id, name, settings: { monitors = "" } = {} } = this.pool;
    const user = entity.slice("client.".length);
    const key = (await this.options.secrets?.())?.["key"];
    if (key === undefined) throw unavailable("no-ceph-key", `pool ${name} has no key`);
    const secretPath = join(this.options.runDir ?? tmpdir(), `rbd-${id}-${user}.key`);
    await mkdir(dirname(secretPath), { recursive: true });
    await writeDurably(secretPath, key);
    return {
      client: new CephClient({ monitors, entity, key, options: LIBRBD_OPTIONS }),
      auth: { user, secretId: toUuid(`${id} ${user}`), secretPath },
    };
  }
}

export function toPrefix(poolId: string): string {
  return `roost.${poolId}.`;
}

export function hasCode(error: unknown, code: string): error is CephError {
  return error instanceof CephError && error.code === code;
}

/** Each user has its own libvirt secret, so that a VM that starts during a rotation cannot get one user's name and another's key. */
function toUuid(text: string): string {
  return createHash("sha256")
    .update(text)
    .digest("hex")
    .replace(/^(.{8})(.{4})(.{4})(.{4})(.{12}).*/, "$1-$2-$3-$4-$5");
}
