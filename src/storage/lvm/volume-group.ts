/** Runs LVM's commands on one volume group, for the shared and the thin driver. */
import { existsSync } from "node:fs";
import { mkdir } from "node:fs/promises";
import { dirname } from "node:path";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { runProgram } from "../../base/process/run.ts";
import { removeMapping, TOOL_TIMEOUT_MS, toMappingPath } from "../block/host.ts";

/** Nothing activates such a volume at boot, and creating it does not touch its data. */
export const INACTIVE = ["--setactivationskip=y", "--activate=n"];

const TAG_PREFIX = "roost.";

export interface LvmOptions {
  /** Added to every command. */
  args?: readonly string[];
  /** A command that runs the rest of its arguments. */
  wrapper?: readonly string[];
  /** For all commands but reports. Any of them may have to activate a thin pool first, and so wait for `thin_check`. */
  changeTimeoutMs?: number;
}

export class VolumeGroup {
  readonly name: string;
  readonly #options: LvmOptions;

  constructor(name: string, options: LvmOptions = {}) {
    this.name = name;
    this.#options = options;
  }

  async run(command: string, ...args: string[]): Promise<string> {
    const { args: common = [], wrapper = [], changeTimeoutMs = TOOL_TIMEOUT_MS } = this.#options;
    const timeoutMs = ["pvs", "vgs", "lvs"].includes(command) ? TOOL_TIMEOUT_MS : changeTimeoutMs;
    const options = { what: command, package: "lvm2", timeoutMs, maxBytes: 2 ** 26 };
    return (await runProgram("lvm", [command, ...common, ...args], { ...options, privileges: PRIVILEGES.blockDevice, enter: wrapper }))
      .stdout;
  }

  /** Sizes are in bytes. */
  async report<Field extends string>(
    kind: "pv" | "vg" | "lv",
    fields: readonly Field[],
    ...args: string[]
  ): Promise<Record<Field, string>[]> {
    const output = await this.run(`${kind}s`, "--reportformat=json", "--units=b", "--nosuffix", `--options=${fields.join()}`, ...args);
    // The key of the rows depends on the fields, and on LVM's version.
    return (JSON.parse(output) as { report: Record<string, Record<Field, string>[]>[] }).report.flatMap((part) =>
      Object.values(part).flat(),
    );
  }

  /** Writes a file for `vgcfgrestore`, atomically. */
  async backUpMetadata(path: string): Promise<void> {
    await mkdir(dirname(path), { recursive: true, mode: 0o700 });
    await this.run("vgcfgbackup", `--file=${path}`, this.name);
  }

  /** By name. */
  async listSizes(): Promise<Map<string, number>> {
    return new Map((await this.report("lv", ["lv_name", "lv_size"], this.name)).map((row) => [row.lv_name, Number(row.lv_size)]));
  }

  /** By volume. */
  async listTags(): Promise<Map<string, Record<string, string>>> {
    const rows = await this.report("lv", ["lv_name", "lv_tags"], this.name);
    return new Map(rows.map((row) => [row.lv_name, parseTags(row.lv_tags)]));
  }

  /** Leaves the tags of other programs alone. */
  async setTags(volume: string, tags: Readonly<Record<string, string>>): Promise<void> {
    const [row] = await this.report("lv", ["lv_tags"], `${this.name}/${volume}`);
    const stale = Object.entries(parseTags(row?.lv_tags ?? "")).filter(([key, value]) => tags[key] !== value);
    const deletions = stale.map(([key, value]) => `--deltag=${TAG_PREFIX}${key}=${value}`);
    const additions = Object.entries(tags).map(([key, value]) => `--addtag=${TAG_PREFIX}${key}=${value}`);
    await this.run("lvchange", ...deletions, ...additions, `${this.name}/${volume}`);
  }

  async grow(volume: string, sizeBytes: number): Promise<void> {
    if (((await this.listSizes()).get(volume) ?? 0) < sizeBytes)
      await this.run("lvextend", `--size=${sizeBytes}b`, `${this.name}/${volume}`);
  }

  async remove(volume: string): Promise<void> {
    if ((await this.listSizes()).has(volume)) await this.run("lvremove", "--yes", `${this.name}/${volume}`);
  }

  /** It may be active already, with the size that it had before another node grew it. */
  async activate(volume: string, ...options: string[]): Promise<string> {
    const path = this.toPath(volume);
    const args = existsSync(path) ? ["--refresh"] : ["--activate=y", "--ignoreactivationskip"];
    await this.run("lvchange", ...args, ...options, `${this.name}/${volume}`);
    return path;
  }

  /** Unlike `lvchange`, this works after another node has removed the volume. */
  deactivate(volume: string): Promise<void> {
    return removeMapping(this.#toMappingName(volume));
  }

  toPath(volume: string): string {
    return toMappingPath(this.#toMappingName(volume));
  }

  #toMappingName(volume: string): string {
    return [this.name, volume].map((name) => name.replaceAll("-", "--")).join("-");
  }
}

/** Reads roost's tags from a list such as `backup,roost.vm=web1`. */
function parseTags(list: string): Record<string, string> {
  const own = list.split(",").flatMap((tag) => (tag.startsWith(TAG_PREFIX) ? tag.slice(TAG_PREFIX.length) : []));
  return Object.fromEntries(own.map((tag) => [tag.slice(0, tag.indexOf("=")), tag.slice(tag.indexOf("=") + 1)]));
}
