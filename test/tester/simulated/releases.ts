/** Releases of roost. A binary only says which version it is and how it behaves: they all run the same source, with their own level (../platform/levels.ts). */
import { createHash, generateKeyPairSync, sign } from "node:crypto";
import type { Inode } from "../platform/filesystem.ts";
import { HOME, type ReleaseKind } from "../testbed.ts";
import type { SimulatedCluster } from "./cluster.ts";

export interface Binary {
  version: string;
  kind: ReleaseKind;
  level: number;
}

const KEY_DIRECTORY = "/etc/roost/release-keys";
const KEYS = { trusted: generateKeyPairSync("ed25519"), other: generateKeyPairSync("ed25519") };

export function readBinary(file: Inode): Binary {
  return JSON.parse(file.read().toString()) as Binary;
}

/** Puts a release among the operator's files, and returns the path of its binary. Every host trusts the key of all but a forged one. */
export function publishRelease(cluster: SimulatedCluster, binary: Binary): string {
  for (const machine of cluster.machines) {
    machine.mounts.createDirectories(KEY_DIRECTORY);
    cluster.writeFile(`${KEY_DIRECTORY}/release.pem`, KEYS.trusted.publicKey.export({ type: "spki", format: "pem" }).toString(), machine);
  }
  const content = JSON.stringify(binary);
  const checksums = `${createHash("sha256").update(content).digest("hex")}  roost\n`;
  const { privateKey } = binary.kind === "forged" ? KEYS.other : KEYS.trusted;
  cluster.writeFile(`${HOME}/roost`, content);
  cluster.writeFile(`${HOME}/SHA256SUMS`, checksums);
  cluster.writeFile(`${HOME}/SHA256SUMS.sig`, sign(null, Buffer.from(checksums), privateKey).toString("latin1"));
  return `${HOME}/roost`;
}
