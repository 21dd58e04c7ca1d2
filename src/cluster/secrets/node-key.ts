/**
 * The node key, to which the cluster encrypts its secrets key once the node is a voter. It is stored outside the data directory, so that a
 * copy of that directory cannot be decrypted. If the host has a TPM, the file is sealed with it.
 */
import { chmod, mkdir, open, readFile } from "node:fs/promises";
import { join } from "node:path";
import { writeDurably } from "../../base/files/atomic-write.ts";
import { asRoostError, damaged, precondition, unavailable } from "../../base/errors.ts";
import { resolveEtcPath } from "../../base/etc-path.ts";
import { type KeyPair, deriveKeyPair, newKeyPair } from "../../base/crypto/sealed-box.ts";
import { HOST_TPM, isSealedByTpm, type Tpm } from "./tpm.ts";

type Environment = Readonly<Record<string, string | undefined>>;

function keyDir(env: Environment): string {
  return resolveEtcPath(env, "keys");
}

/** Reads the node key, or generates one if it is missing. The voters then share the cluster key with it again. */
export async function loadOrCreateNodeKey(nodeId: string, env: Environment, tpm: Tpm = HOST_TPM): Promise<KeyPair> {
  return (await loadNodeKey(nodeId, env, tpm)) ?? (await rotateNodeKey(nodeId, env, tpm));
}

/** Null if the host has no key of that node. */
export async function loadNodeKey(nodeId: string, env: Environment, tpm: Tpm = HOST_TPM): Promise<KeyPair | null> {
  const path = join(keyDir(env), nodeId);
  let text: string;
  try {
    text = (await readFile(path, "utf8")).trim();
  } catch (thrown) {
    if ((thrown as NodeJS.ErrnoException).code === "ENOENT") return null;
    throw precondition("read-failed", `cannot read the node key ${path}: ${asRoostError(thrown).message}`);
  }
  if (isSealedByTpm(text)) text = await unsealKey(nodeId, path, text, tpm);
  try {
    return deriveKeyPair(text);
  } catch (thrown) {
    const hint = "restore the file; or, if you have other voters or the recovery key, delete the file to generate a new node key";
    throw damaged(`the node key ${path}`, hint, { cause: thrown });
  }
}

async function unsealKey(nodeId: string, path: string, sealed: string, tpm: Tpm): Promise<string> {
  try {
    return await tpm.openCached(nodeId, sealed);
  } catch (thrown) {
    const reason = `the host's TPM cannot unseal the node key ${path}: ${asRoostError(thrown).message}`;
    const hint =
      "if the TPM was replaced or cleared, move the file aside and restart the agent; the node will generate a new key and get the secrets from other voters. If this node is the only voter, also run `roost cluster recovery-key use` afterward";
    throw precondition("tpm-failed", reason, hint, { cause: thrown });
  }
}

/**
 * Seals the node key file with the TPM, if it is in plaintext. The file is replaced only after a successful test unseal.
 * @returns false if it was already sealed
 */
export async function sealNodeKey(nodeId: string, env: Environment, tpm: Tpm): Promise<boolean> {
  const path = join(keyDir(env), nodeId);
  const text = (await readFile(path, "utf8")).trim();
  if (isSealedByTpm(text)) return false;
  const sealed = await tpm.seal(text);
  if ((await tpm.open(sealed)) !== text) throw unavailable("tpm-failed", "the key unsealed by the host's TPM does not match the original");
  await tpm.cacheSecret(nodeId, sealed, text);
  await using before = await open(path, "r+");
  await writeDurably(path, `${sealed}\n`);
  // The old file is unlinked, but its blocks would still contain the key.
  await before.write(Buffer.alloc((await before.stat()).size), { position: 0 });
  await before.sync();
  return true;
}

/** Replaces the node key. Anything that was encrypted to the old one becomes unreadable. */
export async function rotateNodeKey(nodeId: string, env: Environment, tpm: Tpm = HOST_TPM): Promise<KeyPair> {
  const dir = keyDir(env);
  const pair = newKeyPair();
  try {
    await mkdir(dir, { recursive: true, mode: 0o700 });
    await chmod(dir, 0o700);
    await writeDurably(join(dir, nodeId), `${pair.privateKey}\n`);
    await tpm.clearCache(nodeId);
  } catch (thrown) {
    const hint = "if you cannot write to /etc, set ROOST_ETC to another directory outside the data directory";
    throw precondition("write-failed", `cannot store the node key in ${dir}: ${asRoostError(thrown).message}`, hint);
  }
  return pair;
}
