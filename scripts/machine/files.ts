/** Builds the files of an emulated machine (machine.ts), for tests that need their own kernel. `tree` holds unpacked Debian packages. */
import { readdir, readFile } from "node:fs/promises";
import { basename, join } from "node:path";
import { moduleBytes, staticBusybox } from "../guest.ts";
import type { CpioEntry } from "../guest/cpio.ts";
import { run } from "../lab/run.ts";

const LIBRARIES = "lib/x86_64-linux-gnu";

export async function findKernel(tree: string): Promise<string> {
  const files = await readdir(join(tree, "boot"));
  return join(tree, "boot", files.find((file) => file.startsWith("vmlinuz-")) ?? "vmlinuz");
}

/** A shell, these drivers, and a first process that loads them. It runs `etc/rc` if the caller adds one. */
export async function baseSystem(tree: string, drivers: readonly string[]): Promise<CpioEntry[]> {
  const folders = ["bin", "dev", "etc", "lib", LIBRARIES, "lib64", "lib/modules", "proc", "run", "sbin", "sys", "tmp"];
  return [
    ...folders.map((path): CpioEntry => ({ path, kind: "folder" })),
    { path: "dev/console", kind: "device", mode: 0o600, device: { major: 5, minor: 1 } },
    await fileEntry("bin/busybox", await staticBusybox()),
    { path: "bin/sh", kind: "link", content: "busybox" },
    await fileEntry("init", join(import.meta.dirname, "init.sh")),
    ...(await modules(tree, drivers)),
  ];
}

/** The drivers with what they depend on, in the order in which they can be loaded. */
async function modules(tree: string, drivers: readonly string[]): Promise<CpioEntry[]> {
  const found = new Map<string, Buffer>();
  const add = async (name: string): Promise<void> => {
    const bytes = found.has(name) ? null : await moduleBytes(tree, name);
    if (bytes === null) return; // built into the kernel
    const needs = /\0depends=([^\0]*)\0/.exec(bytes.toString("latin1"))?.[1] ?? "";
    for (const other of needs.split(",").filter((text) => text !== "")) await add(other);
    found.set(name, bytes);
  };
  for (const name of drivers) await add(name);
  const order = [...found.keys()].map((name) => `${name}.ko\n`).join("");
  return [
    ...[...found].map(([name, content]): CpioEntry => ({ path: `lib/modules/${name}.ko`, kind: "file", mode: 0o644, content })),
    { path: "lib/modules/order", kind: "file", mode: 0o644, content: order },
  ];
}

/** Programs, by their paths in the machine, with the libraries that they need. */
export async function withLibraries(files: readonly (readonly [string, string])[], tree: string): Promise<CpioEntry[]> {
  const env = { LD_LIBRARY_PATH: ["lib", "usr/lib"].map((folder) => join(tree, folder, "x86_64-linux-gnu")).join(":") };
  const entries = new Map<string, CpioEntry>();
  for (const [path, source] of files) {
    entries.set(path, await fileEntry(path, source));
    for (const [, library = ""] of (await run(["ldd", source], { env })).matchAll(/(\/\S+) \(0x/g)) {
      const place = library.startsWith("/lib64/") ? library.slice(1) : `${LIBRARIES}/${basename(library)}`;
      if (!entries.has(place)) entries.set(place, await fileEntry(place, library));
    }
  }
  return [...entries.values()];
}

export async function fileEntry(path: string, source: string): Promise<CpioEntry> {
  return { path, kind: "file", content: await readFile(source) };
}
