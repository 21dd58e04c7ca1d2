/** The data that real binaries of each older format wrote, in test/fixtures/formats (docs/development/migrations.md). */
import { execFileSync } from "node:child_process";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { constants, zstdCompressSync, zstdDecompressSync } from "node:zlib";
import { listFields } from "../../../src/model/resource-fields.ts";
import { findKind } from "../../../src/model/resources.ts";

const FORMATS_DIR = join(import.meta.dirname, "../../fixtures/formats");

/** `cluster` has the files of the first of four nodes. */
export const SAMPLE_KINDS = ["single", "cluster"] as const;
export type SampleKind = (typeof SAMPLE_KINDS)[number];

/** Paths on the host, and so in the archive. */
export const SAMPLE_PATHS = {
  data: "/var/lib/roost",
  etc: "/etc/roost",
  stateBackup: "/srv/saved/state",
  recoveryKey: "/srv/saved/recovery-key",
  storeKey: "/srv/saved/store-key",
  /** The API token of the user alice. */
  token: "/srv/saved/token",
  /** The output of `roost export`. */
  manifest: "/srv/saved/manifest.yaml",
  /** The output of `roost vm export`, in a file for each VM. */
  vmExports: "/srv/saved/vms",
  /** For each guest that has run on the first node, a file with the last lines that it printed. */
  consoles: "/srv/saved/consoles",
  /** The keys of all nodes. */
  nodeKeys: "/srv/saved/node-keys",
  /** Only `single`: `raft` and `raft.acked` with entries that the state has not applied, as after a power cut. */
  unappliedLog: "/srv/saved/unapplied",
} as const;

export function listRecordedFormats(): number[] {
  return readdirSync(FORMATS_DIR)
    .map(Number)
    .toSorted((a, b) => a - b);
}

function getArchivePath(format: number, kind: SampleKind): string {
  return join(FORMATS_DIR, String(format), `${kind}.tar.zst`);
}

/** The log, the state and its backup repeat each other, so zstd's large window makes an archive much smaller than gzip would. */
export function writeArchive(format: number, kind: SampleKind, tar: Uint8Array): string {
  const path = getArchivePath(format, kind);
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, zstdCompressSync(tar, { params: { [constants.ZSTD_c_compressionLevel]: 20 } }));
  return path;
}

/** Returns the tar file. */
export function readArchive(format: number, kind: SampleKind): Buffer {
  return zstdDecompressSync(readFileSync(getArchivePath(format, kind)));
}

export interface UnpackedSample extends Disposable {
  root: string;
  paths: Record<keyof typeof SAMPLE_PATHS, string>;
  read(name: keyof typeof SAMPLE_PATHS): string;
}

/** Unpacks a sample into a temporary directory. */
export function unpackSample(format: number, kind: SampleKind): UnpackedSample {
  const root = mkdtempSync(join(tmpdir(), "roost-sample-"));
  execFileSync("tar", ["-C", root, "--no-same-owner", "-x"], { input: readArchive(format, kind) });
  const paths = Object.fromEntries(Object.entries(SAMPLE_PATHS).map(([name, path]) => [name, join(root, path)])) as UnpackedSample["paths"];
  return {
    root,
    paths,
    read: (name) => readFileSync(paths[name], "utf8"),
    [Symbol.dispose]: () => rmSync(root, { recursive: true, force: true }),
  };
}

/** The lines for fields that a recorded format did not have, with their defaults. */
const NEW_DEFAULTS = ["allow-volatile-reservations: false", "unfiltered: false", "plaintext: false", "plaintext: true"];

/** Makes the manifests of two versions comparable. */
export function omitNewDefaults(manifest: string): string {
  return manifest
    .trim()
    .split("\n")
    .filter((line) => !NEW_DEFAULTS.includes(line))
    .join("\n");
}

/** Earlier releases did not export the flags' names. */
export function withFlagKeys(manifest: string): string {
  return manifest.replaceAll(/^kind: (\S+)\n(?:(?!---).*\n)*/gm, (document, name: string) => {
    const fields = listFields(findKind(name) ?? { fields: {} });
    return document.replaceAll(/^[\w-]+(?=:)/gm, (written) => fields.find(({ key }) => key === written)?.manifestKey ?? written);
  });
}
