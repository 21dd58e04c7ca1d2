/** Finds and removes what interrupted captures and crashed guests have left on this node, for `roost doctor`. */
import { asRoostError } from "../../base/errors.ts";
import type { FailedCheck, Leftover } from "../../model/health/doctor.ts";
import { listBrokenBitmaps } from "../../model/backup/bitmaps.ts";
import { findAttachedVolume, listNodesWithPool, volumeNodeId } from "../../model/volume/volume.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { readBitmaps } from "../../storage/images/bitmaps.ts";
import type { StoragePool } from "../../storage/pool.ts";
import type { Pools } from "../vm/disks/disks.ts";
import type { CaptureDeps } from "./context.ts";
import { findStaleCheckpoints } from "./stale-checkpoints.ts";
import { ignore } from "../../base/failures.ts";
import { type ExpectedFile, expectVolume } from "../../model/volume/expected-file.ts";
import { openFile, openVolume } from "../../storage/open-volume.ts";

interface Removable extends Leftover {
  remove(): Promise<unknown>;
}

type Deps = Pick<CaptureDeps, "nodeId" | "store" | "pools" | "hypervisor" | "guests">;

export class Leftovers {
  readonly #deps: Deps;

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** @param unchecked gets the searches that have failed */
  async list(unchecked: FailedCheck[]): Promise<Leftover[]> {
    return (await this.#find((what, error) => unchecked.push({ what, problem: asRoostError(error).message }))).map(
      ({ kind, id, bytes }) => ({ kind, id, bytes }),
    );
  }

  /** Does nothing unless this node still finds it. Throws if it cannot tell. */
  async remove({ kind, id }: Pick<Leftover, "kind" | "id">): Promise<void> {
    const errors: unknown[] = [];
    const found = (await this.#find((_what, error) => errors.push(error), id)).filter((one) => one.kind === kind);
    if (found.length === 0 && errors.length > 0) throw errors[0];
    for (const leftover of found) await leftover.remove();
  }

  async #find(onError: (what: string, error: unknown) => void, onlyId?: string): Promise<Removable[]> {
    const pools = await this.#deps.pools();
    const isWanted = ({ id }: { id: string }): boolean => onlyId === undefined || id === onlyId;
    const vms = [...this.#deps.store.view().vms.values()].filter(isWanted);
    const found: Removable[] = [];
    const search = (what: string, results: Promise<Removable[]>): Promise<unknown> =>
      results.then(
        (some) => found.push(...some),
        (error: unknown) => onError(what, error),
      );
    for (const pool of pools.values()) {
      // A pool that is unavailable has a finding of its own.
      if (!isWanted(pool.pool) || !(await pool.status()).available) continue;
      await search(`the scratch files in pool ${pool.pool.name}`, this.#findScratch(pool));
      await search(`the snapshots in pool ${pool.pool.name}`, this.#findCheckpoints(pool));
    }
    for (const vm of vms) {
      await search(`whether VM ${vm.definition.name} is quiesced`, this.#findQuiesced(vm));
      await search(`the bitmaps of VM ${vm.definition.name}`, this.#findBitmaps(vm, pools));
    }
    return found;
  }

  /** Other members may be using their files. They report them themselves. */
  async #findScratch({ files, pool }: StoragePool): Promise<Removable[]> {
    const { nodeId, store } = this.#deps;
    if (files === undefined) return [];
    const isAbandoned = (owner: string): boolean => store.view().nodes.get(owner)?.state === "removed" && this.#isResponsibleFor(pool);
    const unused = (await files.listScratch()).filter((file) => (file.nodeId === nodeId ? !file.isInUse : isAbandoned(file.nodeId)));
    if (unused.length === 0) return [];
    const bytes = unused.reduce((sum, { allocatedBytes }) => sum + allocatedBytes, 0);
    const owners = [...new Set(unused.map((file) => file.nodeId))];
    return [{ kind: "scratch", id: pool.id, bytes, remove: () => Promise.all(owners.map((owner) => files.sweepScratch(owner))) }];
  }

  async #findCheckpoints(storage: StoragePool): Promise<Removable[]> {
    const removals = await findStaleCheckpoints(this.#deps, storage);
    return removals.length === 0
      ? []
      : [{ kind: "checkpoints", id: storage.pool.id, bytes: 0, remove: () => Promise.all(removals.map((run) => run())) }];
  }

  async #findQuiesced(vm: Vm): Promise<Removable[]> {
    const { nodeId, guests } = this.#deps;
    const guest = vm.claim?.nodeId === nodeId && vm.state === "running" ? guests?.get(vm) : undefined;
    if (guest === undefined || !(await guest.isLeftQuiesced(vm))) return [];
    return [{ kind: "quiesced", id: vm.id, bytes: 0, remove: () => guest.thawLeftover() }];
  }

  async #findBitmaps(vm: Vm, pools: Pools): Promise<Removable[]> {
    const removals: (() => Promise<unknown>)[] = [];
    for (const disk of vm.definition.disks) {
      const view = this.#deps.store.view();
      const volume = findAttachedVolume(view, vm.id, disk);
      const pool = pools.get(volume?.pool ?? "");
      if (volume === undefined || pool === undefined) continue;
      const nodeId = vm.claim?.nodeId ?? volumeNodeId(view, volume);
      const isHere = nodeId === null ? pool.pool.shared && this.#isResponsibleFor(pool.pool) : nodeId === this.#deps.nodeId;
      if (!isHere || !(await pool.status()).available || (await pool.stat(volume.file))?.hasBitmaps !== true) continue;
      const expected = expectVolume(volume);
      const checking = vm.claim === null ? checkFile(pool, expected) : this.#checkOpenDisk(vm, disk.target, pool, expected);
      // That has a finding of its own.
      const removal = await checking.catch(ignore("volume-damaged", null));
      if (removal !== null) removals.push(removal);
    }
    return removals.length === 0 ? [] : [{ kind: "bitmaps", id: vm.id, bytes: 0, remove: () => Promise.all(removals.map((run) => run())) }];
  }

  /** In the file of an open disk, every bitmap looks broken. Only QEMU knows. */
  async #checkOpenDisk(vm: Vm, target: string, pool: StoragePool, expected: ExpectedFile): Promise<(() => Promise<unknown>) | null> {
    const { hypervisor } = this.#deps;
    const ref = { vmId: vm.id, generation: vm.claim?.generation ?? 0 };
    const { location: source } = await openVolume(pool, expected, { exclusive: false, mayBeBase: true });
    const [disk] = await hypervisor.withSession((call) =>
      call("inspecting disks", (session) => session.inspectDisks(ref, [{ target, source }])),
    );
    const change = { remove: listBrokenBitmaps(disk?.bitmaps ?? null), add: [] };
    if (change.remove.length === 0) return null;
    return () => hypervisor.withSession((call) => call("removing bitmaps", (session) => session.changeBitmaps(ref, target, change)));
  }

  /** One node checks a shared pool for all. */
  #isResponsibleFor(pool: StoragePool["pool"]): boolean {
    return !pool.shared || listNodesWithPool(this.#deps.store.view().nodes.values(), pool)[0] === this.#deps.nodeId;
  }
}

async function checkFile(pool: StoragePool, expected: ExpectedFile): Promise<(() => Promise<unknown>) | null> {
  if (listBrokenBitmaps(await readBitmaps(await openFile(pool, expected))).length === 0) return null;
  // This removes them, once it has made sure that nothing has the file open.
  return () => openVolume(pool, expected, { exclusive: true });
}
