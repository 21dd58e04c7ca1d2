import { generateKeyPairSync } from "node:crypto";
import { mkdir, writeFile } from "node:fs/promises";
import { join } from "node:path";

/** Creates a release key that the hosts with these key directories trust. Returns its private half as PEM. */
export async function createReleaseKey(...directories: string[]): Promise<string> {
  const { publicKey, privateKey } = generateKeyPairSync("ed25519", {
    publicKeyEncoding: { type: "spki", format: "pem" },
    privateKeyEncoding: { type: "pkcs8", format: "pem" },
  });
  for (const directory of directories) {
    await mkdir(directory, { recursive: true, mode: 0o755 });
    await writeFile(join(directory, "test.pem"), publicKey, { mode: 0o644 });
  }
  return privateKey;
}
