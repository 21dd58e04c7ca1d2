/**
 * The domains that a plugin may be running, one file each. A record is written before the start and outlives the agent, so a plugin that does not
 * respond never makes a VM look stopped.
 */
import { mkdir, readdir, readFile, rm } from "node:fs/promises";
import { join } from "node:path";
import { writeDurably } from "../../base/files/atomic-write.ts";
import { refKey } from "../driver-helpers.ts";
import type { DomainDevices, DomainRef } from "../driver.ts";

export interface DomainRecord extends DomainRef {
  name: string;
  /** The name of the plugin that started it. */
  plugin: string;
  devices: DomainDevices;
}

export class DomainRecords {
  readonly #dir: string;
  readonly #records: Map<string, DomainRecord>;

  static async open(dir: string): Promise<DomainRecords> {
    await mkdir(dir, { recursive: true, mode: 0o700 });
    const names = (await readdir(dir)).filter((name) => name.endsWith(".json"));
    const read = async (name: string): Promise<DomainRecord> => JSON.parse(await readFile(join(dir, name), "utf8")) as DomainRecord;
    return new DomainRecords(dir, await Promise.all(names.map(read)));
  }

  private constructor(dir: string, records: readonly DomainRecord[]) {
    this.#dir = dir;
    this.#records = new Map(records.map((record) => [refKey(record), record]));
  }

  list(): DomainRecord[] {
    return [...this.#records.values()];
  }

  find(ref: DomainRef): DomainRecord | undefined {
    return this.#records.get(refKey(ref));
  }

  async put(record: DomainRecord): Promise<void> {
    await writeDurably(this.#path(record), JSON.stringify(record));
    this.#records.set(refKey(record), record);
  }

  async delete(ref: DomainRef): Promise<void> {
    this.#records.delete(refKey(ref));
    await rm(this.#path(ref), { force: true });
  }

  #path(ref: DomainRef): string {
    return join(this.#dir, `${refKey(ref)}.json`);
  }
}
