/**
 * Seals the node key with the host's TPM2, so that a stolen disk does not reveal it. It is not bound to PCRs, which change with each firmware
 * update. This uses tpm2-tools rather than systemd-creds: with systemd before version 256, each power cut counts as a failed authentication,
 * and a few of those lock the TPM for hours.
 */
import { existsSync } from "node:fs";
import { mkdir, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { ANY_ERRNO, ignore } from "../../base/failures.ts";
import { writeDurably } from "../../base/files/atomic-write.ts";
import { type Command, PRIVILEGES } from "../../base/process/privileges.ts";
import { runProgram } from "../../base/process/run.ts";
import { RUN_DIR } from "../../network/cleanup.ts";
import { createTempDir } from "../../base/files/runtime-dirs.ts";

const DEVICE = "/dev/tpmrm0";
/** `noda`: power cuts do not lock these keys. */
const PARENT_ATTRIBUTES = "fixedtpm|fixedparent|sensitivedataorigin|userwithauth|noda|restricted|decrypt";
const SEALED_ATTRIBUTES = "fixedtpm|fixedparent|userwithauth|noda";
/** Per command. A TPM is slow, and may be shared. */
const TIMEOUT_MS = 30_000;
const FORMAT = /^tpm2 ([\w+/=]+) ([\w+/=]+)$/;

export function isSealedByTpm(text: string): boolean {
  return FORMAT.test(text);
}

export class Tpm {
  readonly #tcti: string;
  readonly #runDir: string;

  /**
   * @param tcti the `--tcti` option of tpm2-tools, which selects the TPM. They get the paths in it.
   * @param runDir a directory that is cleared at boot
   */
  constructor(tcti: string, runDir: string) {
    this.#tcti = tcti;
    this.#runDir = runDir;
  }

  /** @param secret up to 128 bytes */
  async seal(secret: string): Promise<string> {
    return await this.#withParent(async (parent, dir) => {
      const publicPart = join(dir, "public");
      const privatePart = join(dir, "private");
      const parts = ["--public", publicPart, "--private", privatePart];
      const args = ["--parent-context", parent, "--sealing-input", "-", "--attributes", SEALED_ATTRIBUTES, ...parts];
      await this.#run(dir, "tpm2_create", args, secret);
      return `tpm2 ${await readFile(publicPart, "base64")} ${await readFile(privatePart, "base64")}`;
    });
  }

  /** @throws ProgramError also if another TPM sealed it, or this one was cleared since */
  async open(sealed: string): Promise<string> {
    const [, publicBytes = "", privateBytes = ""] = FORMAT.exec(sealed) ?? [];
    return await this.#withParent(async (parent, dir) => {
      const publicPart = join(dir, "public");
      const privatePart = join(dir, "private");
      const object = join(dir, "object");
      await writeFile(publicPart, publicBytes, "base64");
      await writeFile(privatePart, privateBytes, "base64");
      const parts = ["--public", publicPart, "--private", privatePart];
      await this.#run(dir, "tpm2_load", ["--parent-context", parent, ...parts, "--key-context", object]);
      return await this.#run(dir, "tpm2_unseal", ["--object-context", object]);
    });
  }

  /** Uses the TPM once per boot: it can take a second, and a restarted agent must be back before its VMs' claims expire. */
  async openCached(nodeId: string, sealed: string): Promise<string> {
    const path = this.#cachePath(nodeId);
    const [of, opened] = (await readFile(path, "utf8").catch(ignore(ANY_ERRNO, ""))).split("\n");
    if (of === sealed && opened !== undefined) return opened;
    const secret = await this.open(sealed);
    // If this fails, the next start asks the TPM again.
    await this.cacheSecret(nodeId, sealed, secret).catch(ignore(ANY_ERRNO));
    return secret;
  }

  async cacheSecret(nodeId: string, sealed: string, secret: string): Promise<void> {
    await mkdir(join(this.#runDir, nodeId), { recursive: true });
    await writeDurably(this.#cachePath(nodeId), `${sealed}\n${secret}`);
  }

  async clearCache(nodeId: string): Promise<void> {
    await rm(this.#cachePath(nodeId), { force: true });
  }

  #cachePath(nodeId: string): string {
    return join(this.#runDir, nodeId, "key");
  }

  /** The parent key is regenerated each time. A TPM derives the same one until it is cleared. */
  async #withParent<T>(use: (parent: string, dir: string) => Promise<T>): Promise<T> {
    await using dir = await createTempDir(join(tmpdir(), "roost-tpm-"));
    const parent = join(dir.path, "parent");
    await this.#run(dir.path, "tpm2_createprimary", [
      "--hierarchy",
      "o",
      "--key-algorithm",
      "ecc",
      "--attributes",
      PARENT_ATTRIBUTES,
      "--key-context",
      parent,
    ]);
    return await use(parent, dir.path);
  }

  async #run(dir: string, program: Command<typeof PRIVILEGES.hostTpm>[0], args: readonly string[], input?: string): Promise<string> {
    const { stdout } = await runProgram(program, ["--tcti", this.#tcti, ...args], {
      privileges: PRIVILEGES.hostTpm,
      files: { trusted: [dir, ...(this.#tcti.match(/\/\S+/g) ?? [])] },
      what: "the host's TPM",
      package: "tpm2-tools",
      timeoutMs: TIMEOUT_MS,
      ...(input !== undefined && { input }),
    });
    return stdout;
  }
}

/** Used to unseal existing files. */
export const HOST_TPM = new Tpm(`device:${DEVICE}`, RUN_DIR);

/** Null if the host has none. */
export function detectTpm(): Tpm | null {
  return existsSync(DEVICE) ? HOST_TPM : null;
}
