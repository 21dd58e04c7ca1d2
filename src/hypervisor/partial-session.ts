/** Builds a complete `Session` from a driver's parts, so that callers need not check which ones it has. */
import { RoostError } from "../base/errors.ts";
import type { CoreSession, DomainRef, DomainStatus, Session, SessionParts } from "./driver.ts";

/** Stubs a driver's missing parts: they list nothing and throw `unsupported`, which defers a hotplug to the VM's next start. */
export function composeSession(core: CoreSession, parts: Partial<SessionParts> = {}, refuse = unsupported): Session {
  const { consoles, hotplug, migration, suspension, mirrors, pinning, usage, adoption } = parts;
  const suspend = refuse("suspending to disk");
  const mirror = refuse("copying the disks of a running VM");
  return {
    ...core,
    ...(consoles ?? { openSerial: refuse("a serial console"), openScreen: refuse("a screen") }),
    ...(hotplug ?? {
      plug: refuse("hot plug"),
      unplug: refuse("hot unplug"),
      grow: refuse("online disk resizing"),
      hotAdd: refuse("hot-add"),
    }),
    ...(migration ?? { migrateOut: refuse("live migration"), migrateIn: refuse("live migration") }),
    ...(suspension ?? { save: suspend, abortSave: suspend, isSaved: suspend, restore: suspend }),
    ...(mirrors ?? { diskStatus: mirror, startMirror: mirror, endMirror: mirror }),
    ...(pinning ?? { confine: refuse("CPU pinning") }),
    ...(parts.cpuShares ?? { setCpuShare: refuse("limiting CPU time") }),
    ...(usage ?? { stats: () => Promise.resolve([]) }),
    ...(parts.backedDisks ?? WITHOUT_OPEN_DISKS),
    ...(adoption ?? { listUnmanaged: () => Promise.resolve([]), describeUnmanaged: refuse("adopting a VM") }),
    ...(parts.backups ?? withoutBackups(refuse("reading the disks of a running VM"))),
  };
}

function withoutBackups(refuse: () => Promise<never>): SessionParts["backups"] {
  const refused = { inspectDisks: refuse, changeBitmaps: refuse, pauseForCapture: refuse, beginBackup: refuse, endBackup: refuse };
  return { ...refused, currentBackup: () => Promise.resolve(null) };
}

/** For a hypervisor that never opens a disk, so a live restore can fill the volume directly. */
export const WITHOUT_OPEN_DISKS: SessionParts["backedDisks"] = {
  findExportSocket: () => Promise.resolve(null),
  startPull: unsupported("live restore"),
  getPull: () => Promise.resolve({ state: "closed" }),
};

function unsupported(what: string): () => Promise<never> {
  return () => Promise.reject(new RoostError({ kind: "unsupported", what: `${what} on this node's hypervisor` }));
}

export interface DirectHost {
  /** All domains of the driver's cluster, `unseen`. */
  list(): Promise<DomainStatus[]>;
  /** As `Session.destroy`. */
  destroy(ref: DomainRef): Promise<void>;
  /** Forgets a definition that was stored. */
  undefine(ref: DomainRef): void | Promise<void>;
}

/** The session to use while the hypervisor daemon is unresponsive (`Driver.login`). It relies only on the host's processes. */
export function directSession(host: DirectHost, release: () => void): Session {
  const unavailable = (): Promise<never> =>
    Promise.reject(
      new RoostError({ kind: "unavailable", code: "hypervisor-unavailable", reason: "the hypervisor daemon is not responding" }),
    );
  const core: CoreSession = {
    list: () => host.list(),
    state: async ({ vmId, generation }) =>
      (await host.list()).find((domain) => domain.vmId === vmId && domain.generation === generation) ?? null,
    destroy: (ref) => host.destroy(ref),
    undefine: (ref) => Promise.resolve(host.undefine(ref)),
    logout: () => Promise.resolve(release()),
    define: unavailable,
    start: unavailable,
    shutdown: unavailable,
    reboot: unavailable,
    reset: unavailable,
    pause: unavailable,
    resume: unavailable,
    devices: unavailable,
  };
  // An empty list would be a false answer here.
  return composeSession(
    core,
    {
      usage: { stats: unavailable },
      backedDisks: { findExportSocket: unavailable, startPull: unavailable, getPull: unavailable },
      adoption: { listUnmanaged: unavailable, describeUnmanaged: unavailable },
      backups: { ...withoutBackups(unavailable), currentBackup: unavailable },
    },
    () => unavailable,
  );
}
