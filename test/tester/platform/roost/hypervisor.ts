/** The product's simulated driver, with domains that are `Qemu` processes. So backups, mirrors, pulls and migrations move real content. */
import { setTimeout as sleep } from "../node/timers.ts";
import { asRoostError, notFound, RoostError, unavailable } from "../../../../src/base/errors.ts";
import type { BackupDisk } from "../../../../src/hypervisor/backups.ts";
import { noSuchDomain, refKey } from "../../../../src/hypervisor/driver-helpers.ts";
import type { DomainRef, DomainSpec, Session } from "../../../../src/hypervisor/driver.ts";
import * as drivers from "../../../../src/hypervisor/drivers.ts";
import { LANE_SIZES } from "../../../../src/hypervisor/libvirt/rpc/lanes.ts";
import { ALL_ACTIONS } from "../../../../src/hypervisor/simulated/capabilities.ts";
import { SimulatedDriver } from "../../../../src/hypervisor/simulated/driver.ts";
import type * as migration from "../../../../src/hypervisor/simulated/migration.ts";
import type { DomainStore } from "../../../../src/hypervisor/simulated/store.ts";
import { formatDiskAddress } from "../../../../src/model/volume/disk.ts";
import { callUnreliably } from "../call-faults.ts";
import { isListening, listenUnix } from "../connection.ts";
import { GUEST_AGENTS } from "../guest-agents.ts";
import { BLOCK_BYTES, Image, type NbdExports, type ReadableDisk } from "../image.ts";
import { currentProcess, type Machine, type Process, takeTime } from "../kernel.ts";
import { access } from "../node/fs.ts";
import { findQemu, listQemus, Qemu } from "../qemu.ts";

const CALL_MS = 20;

/** The agent's driver on each machine, through which a guest reports an I/O error. */
export const driverByMachine = new WeakMap<Machine, { agent: Process; driver: SimulatedDriver }>();

export const openDriver: typeof drivers.openDriver = async ({ clusterId, owns, clock, log }) => {
  const agent = currentProcess();
  const specs = new Map<string, DomainSpec>();
  const options = { clusterId, owns, memoryMib: 8_192, shutdownDelayMs: 500, actions: [...ALL_ACTIONS, "freeze" as const] };
  const driver = new SimulatedDriver(options, { clock, log, store: openDomainStore(agent, specs) });
  const login = driver.login.bind(driver);
  driverByMachine.set(agent.machine, { agent, driver });
  return Object.assign(driver, {
    // A node offers its firmware and TPMs only with a driver whose guests run on the host.
    kind: "script",
    guestAgents: GUEST_AGENTS,
    login: async (how?: "direct") => withLatency(withDisks(await login(how), specs)),
    findEnd: async (ref: DomainRef) =>
      agent.machine.poweredOffDomains.has(refKey(ref)) ? { cause: "shutdown" as const, detail: "" } : null,
    async detachedDisks(ref: DomainRef, { probe } = { probe: false }) {
      const drives = [...(findQemu(agent.machine, ref)?.drives ?? [])].filter(([, { readonly }]) => !readonly);
      return drives.flatMap(([target, { path, image, isDetached }]) => {
        const { filesystem } = image.inode;
        const fault = filesystem.type === "nfs4" && agent.machine.hasLostNfs ? "stalled" : filesystem.fault;
        if (fault === "stalled" && (probe || image.inode.kind === "file"))
          throw new RoostError({ kind: "timeout", what: "checking disk files", afterMs: 4_000 });
        return isDetached || (probe && fault === "failed")
          ? { target, path, openAs: "/proc/1/fd/N", isUnreadable: fault === "failed" }
          : [];
      });
    },
  });
};

export const checkDriverSwitch: typeof drivers.checkDriverSwitch = () => {};

/** The driver calls itself `script`, but has guest agents. */
export const findDriver: typeof drivers.findDriver = (name) => {
  const entry = drivers.findDriver(name);
  return entry && { ...entry, hasGuestAgents: true };
};

function getQemu(ref: DomainRef): Qemu {
  const qemu = findQemu(currentProcess().machine, ref);
  if (qemu === undefined) throw noSuchDomain(ref);
  return qemu;
}

function openDomainStore(agent: Process, specs: ReadonlyMap<string, DomainSpec>): DomainStore {
  const { machine } = agent;
  const find = (vmId: string): Qemu | undefined => listQemus(machine).find(({ domain }) => domain.vmId === vmId);
  let onChange = (): void => {};
  const watch = (qemu: Qemu): void => void agent.onExit(qemu.onExit(() => agent.after(1, onChange)));
  listQemus(machine).forEach(watch);
  return {
    shared: false,
    list: async () => listQemus(machine).map(({ domain }) => ({ ...domain })),
    get: async (vmId) => structuredClone(find(vmId)?.domain ?? null),
    async create(domain) {
      watch(new Qemu(machine, domain, specs.get(refKey(domain))!));
      // The first start of an adopted VM replaces its original definition.
      for (const { id, name } of machine.unmanagedDomains.values()) if (id === domain.vmId) machine.unmanagedDomains.delete(name);
    },
    async update(domain) {
      const qemu = findQemu(machine, domain);
      if (qemu === undefined) return false;
      for (const drive of qemu.drives.values()) {
        if (domain.stoppedBy === "migration") drive.deactivate();
        else if (domain.state === "running") drive.activate();
      }
      if (domain.state === "running" && qemu.domain.state !== "running") machine.simulation.observer.onGuestResumed();
      qemu.domain = domain;
      return true;
    },
    async remove(vmId) {
      const qemu = find(vmId);
      qemu?.stop();
      return qemu !== undefined;
    },
    watch: (listener) => ((onChange = listener), () => {}),
    filePath: (vmId) => `/run/qemu/${vmId}`,
  };
}

/** Each call takes time before and after its effect, so the agent can be killed on either side of it. */
function withLatency(session: Session): Session {
  const delay =
    (name: string, call: (...args: unknown[]) => Promise<unknown>) =>
    async (...args: unknown[]): Promise<unknown> => {
      await takeTime(CALL_MS);
      try {
        return await callUnreliably(`hypervisor.${name}`, () => call(...args));
      } catch (error) {
        if (error instanceof TypeError) currentProcess().simulation.observer.onUnsimulated(error.stack!);
        throw error instanceof RoostError ? error : unavailable("unreachable", `the hypervisor failed: ${asRoostError(error).message}`);
      } finally {
        await takeTime(CALL_MS);
      }
    };
  const { logout, ...calls } = session;
  return { ...Object.fromEntries(Object.entries(calls).map(([name, call]) => [name, delay(name, call as never)])), logout } as Session;
}

function withDisks(session: Session, specs: Map<string, DomainSpec>): Session {
  return {
    ...session,
    ...BACKUPS,
    ...MIRRORS,
    ...PULLS,
    ...ADOPTION,
    async shutdown(ref, ...rest) {
      const guest = getQemu(ref).simulation.slowGuests.get(ref.vmId);
      if (guest === undefined) await session.shutdown(ref, ...rest);
      else guest.wasAsked = true;
    },
    async reset(ref) {
      await session.reset(ref);
      getQemu(ref).isFrozen = false;
    },
    define: (spec) => (specs.set(refKey(spec), spec), session.define(spec)),
    async plug(ref, device) {
      if ("disk" in device) getQemu(ref).plug(device.disk);
      await session.plug(ref, device);
    },
    async unplug(ref, device) {
      await session.unplug(ref, device);
      if (!("disk" in device)) return;
      getQemu(ref).backup?.exit();
      getQemu(ref).unplug(device.disk);
    },
    async grow(ref, { target, sizeBytes }) {
      const { image } = getQemu(ref).getDrive(target);
      getQemu(ref).backup?.exit();
      image.resize(Math.max(image.sizeBytes, sizeBytes));
    },
    migrateIn: (spec, ...rest) => (specs.set(refKey(spec), spec), session.migrateIn(spec, ...rest)),
    async migrateOut(ref, options) {
      const source = getQemu(ref);
      const outgoing = await session.migrateOut(ref, options);
      source.backup?.exit();
      return {
        ...outgoing,
        async push(ticket, openChannel, pushOptions) {
          const receipt = await limitPushes(pushOptions.signal, () => outgoing.push(ticket, openChannel, pushOptions));
          const arrival = { vmId: ref.vmId, generation: pushOptions.generation };
          const target = source.simulation.machines.flatMap((machine) => findQemu(machine, arrival) ?? [])[0];
          if (target !== undefined) Object.assign(target, { bootedMs: source.bootedMs, isFrozen: source.isFrozen });
          // The state of the firmware and the TPM travels with the guest's memory.
          for (const [name, { image }] of target?.drives ?? [])
            if (["nvram", "tpm", ...(options?.disks ?? [])].includes(name)) image.overwrite(source.getDrive(name).image.blocks);
          return receipt;
        },
      };
    },
  };
}

/** The migrations that each agent is sending, by their abort signals. */
const pushesByAgent = new WeakMap<Process, Set<AbortSignal>>();

/** One more would wait inside the libvirt client, where its timeout runs and no user can see it. */
async function limitPushes<T>(signal: AbortSignal, push: () => Promise<T>): Promise<T> {
  const agent = currentProcess();
  const pushes = pushesByAgent.get(agent) ?? new Set();
  pushesByAgent.set(agent, pushes.add(signal));
  const count = [...pushes].filter(({ aborted }) => !aborted).length;
  if (count > LANE_SIZES.send) agent.simulation.observer.onBug(new Error(`${agent.machine.name} is sending ${count} VMs at once`));
  try {
    return await push();
  } finally {
    pushes.delete(signal);
  }
}

const ADOPTION = {
  listUnmanaged: async () =>
    [...currentProcess().machine.unmanagedDomains.values()].map(({ id, name, cpus, memoryMib }) => ({
      id,
      name,
      cpus,
      memoryMib,
      isRunning: false,
    })),
  async describeUnmanaged(name) {
    const domain = currentProcess().machine.unmanagedDomains.get(name);
    if (domain === undefined) throw notFound("domain", name);
    return domain;
  },
} satisfies Partial<Session>;

const BACKUPS = {
  inspectDisks: async (ref, disks) =>
    disks.flatMap(({ target, source }) => {
      const drive = getQemu(ref).drives.get(target);
      if (drive === undefined) return [];
      const { path, isDetached, mirror, image, bitmaps } = drive;
      const isInSource = path === formatDiskAddress(source) && !isDetached && mirror === null && image.backing === undefined;
      return { target, isInSource, hasBacking: image.backing !== undefined, sizeBytes: image.sizeBytes, bitmaps };
    }),
  changeBitmaps: async (ref, target, change) => getQemu(ref).getDrive(target).changeBitmaps(change),
  async beginBackup(ref, disks) {
    const qemu = getQemu(ref);
    if (qemu.backup?.dead === false)
      throw new RoostError({ kind: "conflict", code: "backup-in-progress", reason: "another backup of the VM is in progress" });
    const exports = new Map(disks.map((disk) => [disk.target, freezeDisk(qemu, disk)]));
    const id = qemu.simulation.random.hex(4);
    const socketPath = `/run/backup-${id}`;
    listenUnix((qemu.backup = qemu.spawn(id)), socketPath, ((name) => exports.get(name)) satisfies NbdExports);
    return { id, locations: disks.map(({ target }) => ({ kind: "nbd", socketPath, exportName: target, format: "raw" })) };
  },
  async currentBackup(ref) {
    const backup = findQemu(currentProcess().machine, ref)?.backup;
    return backup?.dead === false ? backup.name : null;
  },
  async endBackup(ref, id) {
    const backup = findQemu(currentProcess().machine, ref)?.backup;
    if (backup?.name === id) backup.exit();
  },
} satisfies Partial<Session>;

/** The disk as it is now, whatever the guest writes later. */
function freezeDisk(qemu: Qemu, { target, bitmap }: BackupDisk): ReadableDisk {
  const { image } = qemu.getDrive(target);
  const { blocks, sizeBytes, inode, backing } = image;
  const changed = bitmap === null ? null : image.metadata.bitmaps[bitmap]!.changed;
  const listData = async (): Promise<number[]> => [...new Set([...blocks.keys(), ...((await backing?.list()) ?? [])])];
  return {
    sizeBytes,
    read: async (block) => (await access(inode, () => inode.requireWorking()), blocks.get(block) ?? (await backing?.read(block)) ?? ""),
    list: async (context) => (context?.startsWith("qemu:") ? changed : await listData()),
  };
}

const MIRRORS = {
  async diskStatus(ref, target) {
    const { path, image, mirror } = getQemu(ref).getDrive(target);
    const totalBytes = image.blocks.size * BLOCK_BYTES;
    const isReady = currentProcess().simulation.nowMs >= (mirror?.readyAtMs ?? 0);
    const progress = mirror && { address: mirror.path, isReady, doneBytes: isReady ? totalBytes : 0, totalBytes };
    return { address: path, sizeBytes: image.sizeBytes, allocatedBytes: totalBytes, mirror: progress };
  },
  async startMirror(ref, target, to) {
    const qemu = getQemu(ref);
    const drive = qemu.getDrive(target);
    const path = formatDiskAddress(to);
    const { random, nowMs } = qemu.simulation;
    if (drive.mirror !== null || drive.image.backing !== undefined) throw new Error(`disk ${target} already has a block job`);
    const image = new Image(qemu.machine.mounts.get(path), to.format).lock(qemu, "write");
    qemu.backup?.exit();
    image.overwrite(drive.image.blocks);
    drive.mirror = { path, image, readyAtMs: nowMs + random.below(3_000) };
  },
  async endMirror(ref, target, how) {
    const drive = getQemu(ref).getDrive(target);
    drive.endMirror(how);
    return drive.path;
  },
} satisfies Partial<Session>;

const PULLS = {
  findExportSocket: async ({ vmId }, target) => ({ path: `/run/${vmId}.${target}`, owner: null }),
  async startPull(ref, target) {
    const qemu = getQemu(ref);
    const drive = qemu.getDrive(target);
    const pull = async ({ image } = drive): Promise<void> => {
      for (const block of (await image.backing!.list())!) {
        await takeTime(2_000);
        const word = await image.backing!.read(block);
        if (!image.blocks.has(block)) image.write(block, word);
      }
      image.update((metadata) => (metadata.backing = ""));
      image.backing = undefined;
    };
    qemu.backup?.exit();
    qemu.run(() => void (drive.pull ??= Promise.allSettled([pull()]).then(() => void (drive.pull = null))));
  },
  async getPull(ref, target) {
    const drive = getQemu(ref).drives.get(target);
    if (drive?.pull) return { state: "running", doneBytes: 0, totalBytes: drive.image.sizeBytes };
    return { state: drive === undefined ? "closed" : drive.image.backing === undefined ? "done" : "idle" };
  },
} satisfies Partial<Session>;

/** What a migration takes to send under a bandwidth limit. */
const MIGRATED_MIB = 30;

/** Guest memory has no content, so this only needs the tunnel to last. */
export const pushBytes: typeof migration.pushBytes = async (openChannel, totalBytes, _stepMs, _clock, options) => {
  const { signal, progress, bandwidthMibPerSecond } = options;
  const { random } = currentProcess().simulation;
  const socketPath = await openChannel({ socketPath: `/run/migration-${random.hex(6)}`, owner: null });
  progress({ sentBytes: 0, leftBytes: totalBytes });
  const throttledMs = bandwidthMibPerSecond === null ? 0 : (MIGRATED_MIB / bandwidthMibPerSecond) * 1_000;
  await sleep(throttledMs + random.below(2_000), null, { signal }).catch(() => signal.throwIfAborted());
  if (!isListening(socketPath)) throw unavailable("unreachable", "the migration stream was closed");
};

export const openMigrationSink: typeof migration.openMigrationSink = async (disks) => {
  const sink = currentProcess().spawn("migration");
  const socketPath = `/run/migration-${sink.simulation.random.hex(6)}`;
  listenUnix(sink, socketPath, null);
  return {
    paths: { socketPath, ...(disks.length > 0 && { diskSocketPath: socketPath }) },
    requireBytes: () => {},
    close: () => sink.exit(),
  };
};
