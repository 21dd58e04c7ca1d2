/** Disks that another hypervisor has left in a pool's storage. Each keeps its name until an import or a take-over of it has succeeded. */
import { createLabelledContent } from "./named-files.ts";
import type { Watcher } from "./state.ts";
import { HOME, NODES, type PoolPlace, type Testbed } from "./testbed.ts";

export const FOREIGN_DISK = /^vm-\d+-disk-/;

export class ForeignDisks {
  /** By name. */
  readonly #disks = new Map<string, PoolPlace>();
  /** The names that each import in place asks for, by task. */
  readonly #imports = new Map<string, string[]>();

  readonly watch: Watcher =
    ({ command }) =>
    ({ result, changes }) => {
      if (command.type === "vm.import")
        for (const [i, { source }] of command.vms.entries())
          if (source.kind === "in-place") this.#imports.set(result.taskIds[i]!, Object.values(source.names));
      for (const { table, row } of changes) {
        if (table === "tasks" && row?.state === "done") for (const name of this.#imports.get(row.id) ?? []) this.#disks.delete(name);
        // From now on, the data model protects it.
        if (table === "volumes" && row?.role.kind === "standalone") this.#disks.delete(row.file);
      }
    };

  create(testbed: Testbed, place: PoolPlace, name: string): void {
    if (testbed.createForeignDisk(place, name)) this.#disks.set(name, place);
  }

  /** `place-file NODE POOL NAME LABEL` (named-files.ts). The node may be `all`, and the pool `home`. It overwrites nothing in a pool. */
  place(testbed: Testbed, [node = "", poolName, name = "", label = ""]: readonly string[]): void {
    const content = createLabelledContent(label);
    if (poolName === "home") return testbed.writeFile(`${HOME}/${name}`, content);
    const pool = poolName === "fast" ? "local" : "shared";
    for (const one of node === "all" ? NODES : [node])
      if (!testbed.listPoolFiles(one, pool).includes(name) && testbed.createForeignDisk({ node: one, pool }, name, content))
        this.#disks.set(name, { node: one, pool });
  }

  /** The node's own disk has failed. */
  destroy(failedNode: string): void {
    for (const [name, { node, pool }] of this.#disks) if (node === failedNode && pool === "local") this.#disks.delete(name);
  }

  listMissing(testbed: Testbed): string[] {
    return [...this.#disks].flatMap(([name, { node, pool }]) => (testbed.listPoolFiles(node, pool).includes(name) ? [] : name));
  }
}
