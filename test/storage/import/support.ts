/** A pool, a disk and a shell for the tests of conversions. */
import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import type { Test } from "tap";
import { openPool } from "../../../src/storage/drivers.ts";
import { importDisk, type ImportOptions } from "../../../src/storage/import/convert.ts";
import { type DiskSource, type FileSource, findFile, listDirectory } from "../../../src/storage/import/source.ts";
import { errorOf, poolRow } from "../support.ts";

export const MIB = 2 ** 20;
/** It has a hole, and data up to its last byte. */
export const DISK = Buffer.concat([Buffer.alloc(512), randomBytes(MIB - 512), Buffer.alloc(2 * MIB), randomBytes(MIB)]);

export async function setUp(t: Test) {
  const root = t.testdir({ in: { "disk.raw": DISK }, pool: {}, "secret.vmdk": "SECRET".repeat(MIB) });
  const dir = join(root, "in");
  const pool = await openPool(poolRow(join(root, "pool")), { nodeId: "a", mayInitialise: true });
  const listPool = (): string[] => readdirSync(join(root, "pool")).filter((name) => name !== ".roost-pool");
  const open = async (name: string): Promise<FileSource> => ({
    name,
    file: (await findFile(join(dir, name)))!,
    siblings: listDirectory(dir),
  });
  const convert = async (source: string | DiskSource, options: Partial<ImportOptions> = {}): Promise<Buffer> => {
    await importDisk(pool, "out.raw", typeof source === "string" ? await open(source) : source, {
      format: "raw",
      confirm: null,
      ...options,
    });
    const bytes = readFileSync(join(root, "pool/out.raw"));
    await pool.delete("out.raw");
    return bytes;
  };
  return {
    root,
    dir,
    pool,
    open,
    convert,
    listPool,
    sh: (script: string): void => void execFileSync("sh", ["-ec", script], { cwd: dir }),
    async accepts(source: string | DiskSource, expected: Buffer = DISK, options?: Partial<ImportOptions>): Promise<void> {
      t.ok((await convert(source, options)).equals(expected), typeof source === "string" ? source : source.name);
      t.same(listPool(), []);
    },
    async refuses(source: string | DiskSource, message: RegExp, options?: Partial<ImportOptions>): Promise<void> {
      t.match((await errorOf(convert(source, options))).message, message, typeof source === "string" ? source : source.name);
      t.same(listPool(), []);
    },
  };
}

export function describeExtent(extent: string): string {
  return `# Disk DescriptorFile\nversion=1\nCID=1\nparentCID=ffffffff\ncreateType="monolithicFlat"\n${extent}\n`;
}
