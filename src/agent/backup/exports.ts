/**
 * Serves the backups that this node's VMs read. QEMU outlives the agent and reconnects by itself, so each export returns at the same socket for
 * as long as the state says that the VM needs it.
 */
import { chmod, chown } from "node:fs/promises";
import { asRoostError, RoostError } from "../../base/errors.ts";
import { logFailure, runInBackground, settled } from "../../base/failures.ts";
import type { Logger } from "../../base/log.ts";
import type { Controller } from "../../cluster/controller.ts";
import type { DiskAttachment } from "../../hypervisor/driver.ts";
import { type BackupDependency, listBackupDependencies, listRestoringDisks } from "../../model/backup/dependencies.ts";
import type { NbdAddress } from "../../model/volume/disk.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { OpenDisk } from "../../storage/copy/disk-reader.ts";
import type { Hypervisor } from "../hypervisor.ts";
import type { BackupDiskExport } from "./stores.ts";

interface ExportDeps {
  view: () => View;
  hypervisor: Pick<Hypervisor, "withSession">;
  openBackupDisk: (backupId: string, target: string, socketPath?: string) => Promise<BackupDiskExport>;
  log: Logger;
}

interface Entry {
  dependency: BackupDependency;
  opened: Promise<BackupDiskExport>;
}

export class BackupExports implements Controller {
  readonly name = "backup-exporter";
  readonly duringReview = "runs";
  readonly resyncMs = 3_000;
  readonly #nodeId: string;
  readonly #deps: ExportDeps;
  /** By VM, generation and target, which determine the socket. */
  readonly #entries = new Map<string, Entry>();
  /** Exports that are being closed, by the same key. Closing deletes the socket, so a successor must wait. */
  readonly #closing = new Map<string, Promise<void>>();
  /** Exports whose last attempt to open failed. */
  readonly #failed = new Set<string>();

  constructor(nodeId: string, deps: ExportDeps) {
    this.#nodeId = nodeId;
    this.#deps = deps;
  }

  async close(): Promise<void> {
    for (const key of this.#entries.keys()) this.#close(key);
    await Promise.all(this.#closing.values());
  }

  /** Returns the export for a VM whose claim this node holds. It is closed when the VM no longer needs it. */
  open(vm: Vm, dependency: BackupDependency): Promise<BackupDiskExport> {
    const key = exportKey(vm, dependency);
    const known = this.#entries.get(key);
    if (known?.dependency.backupId === dependency.backupId && known.dependency.disk === dependency.disk) return known.opened;
    this.#close(key);
    const entry = { dependency, opened: (this.#closing.get(key) ?? Promise.resolve()).then(() => this.#serve(vm, dependency)) };
    this.#entries.set(key, entry);
    entry.opened.then(
      () => this.#failed.delete(key),
      (thrown: unknown) => {
        if (this.#entries.get(key) !== entry) return;
        this.#entries.delete(key);
        if (!this.#failed.has(key)) this.#deps.log.warn("failed to serve a backup", { vmId: vm.id, reason: asRoostError(thrown).message });
        this.#failed.add(key);
      },
    );
    return entry.opened;
  }

  /** Opens the backings of the VM's incomplete disks, by target. */
  async openBackings(vm: Vm): Promise<Map<string, NbdAddress>> {
    const backings = new Map<string, NbdAddress>();
    for (const disk of listRestoringDisks(this.#deps.view(), vm)) backings.set(disk.target, exportAddress(await this.open(vm, disk)));
    return backings;
  }

  /** Opens one of the VM's `backupDisks`. */
  async openAttached(vm: Vm, disk: BackupDependency): Promise<DiskAttachment> {
    const source = { ...exportAddress(await this.open(vm, disk)), format: "raw" as const };
    return { source, target: disk.target, bus: "virtio", device: "disk", readonly: true, cache: "default" };
  }

  /** For a start, which must not fail because of an attached backup. Those that cannot be opened are left out. */
  async openAllAttached(vm: Vm): Promise<DiskAttachment[]> {
    const results = await Promise.allSettled((vm.backupDisks ?? []).map((disk) => this.openAttached(vm, disk)));
    return results.flatMap((result) => (result.status === "fulfilled" ? [result.value] : []));
  }

  /** False while a guest that resumed would be paused again. */
  isServing(vm: Vm): boolean {
    return listRestoringDisks(this.#deps.view(), vm).every((disk) => !this.#failed.has(exportKey(vm, disk)));
  }

  async #serve({ id, definition, claim }: Vm, { backupId, disk, target }: BackupDependency): Promise<BackupDiskExport> {
    const { hypervisor, openBackupDisk } = this.#deps;
    const domain = { vmId: id, generation: claim?.generation ?? 0, name: definition.name };
    const socket = await hypervisor.withSession((call) => call("finding a disk's socket", (s) => s.findExportSocket(domain, target)));
    const opened = await openBackupDisk(backupId, disk, socket?.path);
    if (socket === null) return opened;
    try {
      await chmod(socket.path, 0o600);
      if (socket.owner !== null) await chown(socket.path, socket.owner.uid, socket.owner.gid);
      return opened;
    } catch (error) {
      await opened.close();
      throw error;
    }
  }

  reconcile(): void {
    const view = this.#deps.view();
    const wanted = new Set<string>();
    for (const vmId of view.claimsByNode.get(this.#nodeId) ?? []) {
      const vm = view.vms.get(vmId);
      if (vm?.claim?.nodeId !== this.#nodeId) continue;
      for (const dependency of listBackupDependencies(view, vm)) {
        wanted.add(exportKey(vm, dependency));
        // Only the guest would otherwise learn of the damage that it reads.
        const checked = settled(this.open(vm, dependency)).then((opened) => opened?.lastError());
        runInBackground("checking a backup export", checked);
      }
    }
    for (const key of this.#entries.keys()) if (!wanted.has(key)) this.#close(key);
    for (const key of this.#failed) if (!wanted.has(key)) this.#failed.delete(key);
  }

  #close(key: string): void {
    const entry = this.#entries.get(key);
    if (entry === undefined) return;
    this.#entries.delete(key);
    const closed = settled(entry.opened)
      .then((opened) => opened?.close())
      .catch(logFailure(this.#deps.log, "failed to close a backup export"))
      .finally(() => this.#closing.get(key) === closed && this.#closing.delete(key));
    this.#closing.set(key, closed);
  }
}

function exportKey({ id, claim }: Vm, { target }: BackupDependency): string {
  return `${id}/${claim?.generation}/${target}`;
}

export function exportAddress({ location }: OpenDisk): NbdAddress {
  if (location.kind !== "nbd") throw new RoostError({ kind: "internal", reason: `expected an NBD export, not a ${location.kind}` });
  return { kind: "nbd", socketPath: location.socketPath, exportName: location.exportName };
}
