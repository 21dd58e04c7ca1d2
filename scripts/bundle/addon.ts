/**
 * Loads a native addon from the single binary, replacing its package's `binding.js` (scripts/bundle/plugins.ts). The dynamic linker
 * needs a file, so the embedded addon is extracted once, named by its content hash.
 */
import { createHash } from "node:crypto";
import { chmodSync, lstatSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { getAsset } from "node:sea";
import { getEnvironmentData, setEnvironmentData, threadId } from "node:worker_threads";
import { precondition, RoostError } from "../../src/base/errors.ts";

/** Passes the addon directory to threads that start later. With two files, the linker would load two copies. */
const FOLDER_KEY = "roost.addons";

/**
 * Loads the addon on first use. At import time the agent does not know its data directory yet, and the temporary directory may be
 * mounted noexec.
 */
export function lazyAddon(name: string): object {
  const opener = new Proxy({}, { get: (_, key) => Reflect.get(Object.setPrototypeOf(addon, loadAddon(name)) as object, key) as unknown });
  const addon = Object.create(opener) as object;
  return addon;
}

/** Opens the addon embedded as asset `name`; works on the main thread and in workers. */
export function loadAddon(name: string): object {
  const folder = (getEnvironmentData(FOLDER_KEY) as string | undefined) ?? addonDir(process.env);
  setEnvironmentData(FOLDER_KEY, folder);
  const path = extractAddon(name, new Uint8Array(getAsset(name)), folder);
  const module: { exports: object } = { exports: {} };
  try {
    process.dlopen(module, path);
  } catch (error) {
    throw addonError(path, error);
  }
  return module.exports;
}

/** Addons are extracted to the data directory if ROOST_DATA is set (the daemon sets it), or else to a per-user temporary directory. */
export function addonDir(env: { readonly ROOST_DATA?: string | undefined }): string {
  if (env.ROOST_DATA !== undefined && env.ROOST_DATA !== "") return join(env.ROOST_DATA, "addons");
  return join(tmpdir(), `roost-addons-${userId()}`);
}

/**
 * Writes `content` to `folder`, named by its SHA-256, and returns the path. An existing file is reused only if its hash matches. Anyone who
 * can write to the directory can run code as us, so it must be ours, have mode 0700 and not be a symlink. Anything else is rejected.
 */
export function extractAddon(name: string, content: Uint8Array, folder: string): string {
  mkdirSync(folder, { recursive: true, mode: 0o700 });
  const found = lstatSync(folder);
  if (!found.isDirectory() || found.uid !== userId() || (found.mode & 0o077) !== 0) {
    throw precondition(
      "addon-missing",
      `${folder} holds native code, so it must be a directory owned by user ${userId()} with mode 0700`,
      `delete it with \`rm -r ${folder}\` and try again`,
    );
  }
  const hash = sha256(content);
  const path = join(folder, `${name.replace(/\.node$/, "")}-${hash}.node`);
  if (hashOf(path) === hash) return path;
  // Threads and processes may race here: each writes its own file and the rename is atomic, so every reader sees a whole addon.
  const temporary = `${path}.${process.pid}.${threadId}`;
  rmSync(temporary, { force: true });
  writeFileSync(temporary, content, { mode: 0o500, flag: "wx" });
  chmodSync(temporary, 0o500);
  if (hashOf(temporary) !== hash) throw new RoostError({ kind: "damaged", what: `the newly written file ${temporary}` }, "check the disk");
  renameSync(temporary, path);
  return path;
}

/** Wraps the linker's error, with a hint for the common cause, a noexec mount. */
export function addonError(path: string, error: unknown): RoostError {
  const text = error instanceof Error ? error.message : String(error);
  const noexec = /failed to map segment|operation not permitted|permission denied/i.test(text);
  return precondition(
    "addon-missing",
    `cannot load native code from ${path}: ${text}`,
    noexec
      ? "its file system appears to be mounted noexec; remount it with exec, or choose another directory with `--data` for an agent, or with TMPDIR for other commands"
      : undefined,
    { cause: error },
  );
}

function sha256(content: Uint8Array): string {
  return createHash("sha256").update(content).digest("hex");
}

function hashOf(path: string): string | undefined {
  try {
    // A link could be swapped after the check.
    return lstatSync(path).isFile() ? sha256(readFileSync(path)) : undefined;
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "ENOENT") return undefined;
    throw error;
  }
}

function userId(): number {
  return process.geteuid?.() ?? 0;
}
