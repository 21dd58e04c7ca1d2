/** The files that accompany a release: its SBOM, checksums and signature (SECURITY.md). */
import { createHash, createPrivateKey, sign } from "node:crypto";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { CHECKSUMS_FILE, SIGNATURE_FILE } from "../../src/base/crypto/release-signature.ts";

/**
 * Returns a CycloneDX 1.5 document. `npm sbom` would describe the lock file instead, in which Node and the web UI's libraries are development
 * dependencies although the binary contains them.
 * @param licenses the output of `roost licenses`, whose second paragraph lists what the bundler included
 */
export function buildSbom(version: string, licenses: string): string {
  const lines = licenses.split("\n\n")[1]?.trim().split("\n") ?? [];
  if (lines.length === 0) throw new Error("`roost licenses` lists no packages");
  const components = [...new Set(lines)].map((line) => {
    const [, name, release, license] = /^(\S+) (\d\S*) +(.+)$/.exec(line) ?? [];
    if (name === undefined) throw new Error(`unexpected line in \`roost licenses\`: ${line}`);
    const purl = `pkg:npm/${name.replace("@", "%40")}@${release}`;
    return { type: "library", "bom-ref": purl, name, version: release, purl, licenses: [{ expression: license }] };
  });
  const component = { type: "application", "bom-ref": "roost", name: "roost", version, licenses: [{ expression: "Apache-2.0" }] };
  return `${JSON.stringify({ bomFormat: "CycloneDX", specVersion: "1.5", version: 1, metadata: { component }, components }, null, 2)}\n`;
}

/**
 * Writes the checksums of these files into their directory, and signs them.
 * @param privateKeyPem an Ed25519 key; with null the release stays unsigned
 */
export function signRelease(directory: string, names: readonly string[], privateKeyPem: string | null): void {
  const hash = (name: string): string =>
    createHash("sha256")
      .update(readFileSync(join(directory, name)))
      .digest("hex");
  const checksums = Buffer.from(names.map((name) => `${hash(name)}  ${name}\n`).join(""));
  rmSync(join(directory, SIGNATURE_FILE), { force: true });
  writeFileSync(join(directory, CHECKSUMS_FILE), checksums);
  if (privateKeyPem === null) return;
  const key = createPrivateKey(privateKeyPem);
  if (key.asymmetricKeyType !== "ed25519") throw new Error(`the release key must be an Ed25519 key, not ${key.asymmetricKeyType}`);
  writeFileSync(join(directory, SIGNATURE_FILE), sign(null, checksums, key));
}
