/** What the procedures do to the simulated hosts. */
import { getKeeperHost, type ReplacementStage } from "../platform/roost/keeper.ts";
import { getVsphereVms } from "../platform/roost/vsphere.ts";
import type { Hosts } from "../testbed.ts";
import type { FaultTarget } from "./faults.ts";
import { DATA_DIR } from "./guests.ts";
import { publishRelease } from "./releases.ts";
import type { SwitchMonitor } from "./switches.ts";

const KEY_DIRECTORY = "/etc/roost/keys";

export function createHosts({ cluster, guests, stores, view }: FaultTarget, switches: SwitchMonitor): Hosts {
  const { simulation } = cluster;
  return {
    get wallMs() {
      return simulation.wallMs;
    },
    skipTime: (durationMs) => void (simulation.skippedMs += durationMs),
    attackStore: (name) => stores.attack(name),
    getApiAddress: (node) => `${cluster.getMachine(node).ip}:7710`,
    boot: (node) => cluster.getMachine(node).powerOn(),
    deleteDataDirectory: (node) => cluster.getMachine(node).mounts.get(DATA_DIR).children.clear(),
    deleteKeys: (node) => cluster.getMachine(node).mounts.get(KEY_DIRECTORY).children.clear(),
    startAgent: (node, words) => cluster.startAgent(cluster.getMachine(node), words),

    addAddress(node) {
      const machine = cluster.getMachine(node);
      // Each host alternates between two addresses, such as .1 and .11.
      machine.addresses.unshift(machine.ip.replace(/\d+$/, (last) => String((Number(last) + 10) % 20)));
      return machine.ip;
    },
    removeOldAddress: (node) => void cluster.getMachine(node).addresses.splice(1),

    readKeeperVersion: (node) => cluster.getMachine(node).find("keeper") && getKeeperHost(cluster.getMachine(node)).build,
    outdateKeeper: (node) => void (getKeeperHost(cluster.getMachine(node)).build = "0.1.0"),
    planKeeperKill(node, stage, victim) {
      const { plannedKills } = getKeeperHost(cluster.getMachine(node));
      plannedKills.set(stage as ReplacementStage, victim);
      return () => plannedKills.clear();
    },
    publishRelease: (version, kind, level = view.cluster!.level) => publishRelease(cluster, { version, kind, level }),
    readVersion: (node) => cluster.getMachine(node).find("agent")?.program?.binary.version,
    runBinary: (node, path, words) => cluster.run(cluster.getMachine(node), words, path),
    readLevel: (node) => cluster.getMachine(node).find("agent")?.level,
    findState: (node) => cluster.getMachine(node).mounts.find(`${DATA_DIR}/state`),
    watchSwitch: (node, level) => switches.watchStages(cluster.getMachine(node), level),
    isUpgrading: (node) => cluster.isUpgrading(cluster.getMachine(node)),

    listInstances: () => [...getVsphereVms(simulation).keys()],
    addStrayInstance() {
      const tag = { vmId: "00000000-0000-4000-8000-000000000000", generation: 1 };
      getVsphereVms(simulation).set("stray", { id: "stray", isRunning: true, boots: 1, snapshots: new Set(), tag });
      return "stray";
    },

    installGuestAgent(vmId) {
      if (!simulation.guestAccounts.has(vmId)) simulation.guestAccounts.set(vmId, new Set());
      return simulation.guestAccounts.get(vmId)!;
    },
    freezeGuest(vmId) {
      for (const qemu of guests.listAll()) if (qemu.domain.vmId === vmId) qemu.isFrozen = true;
    },
    stallShutdown(vmId) {
      const guest = { wasAsked: false };
      simulation.slowGuests.set(vmId, guest);
      return () => {
        simulation.slowGuests.delete(vmId);
        return guest.wasAsked;
      };
    },
    defineDomain(node, { name, diskPath }) {
      const id = `00000000-0000-4000-8000-${simulation.random.hex(6)}`;
      cluster.getMachine(node).unmanagedDomains.set(name, {
        id,
        name,
        cpus: 1,
        memoryMib: 128,
        arch: "x86_64",
        isLocalTime: false,
        disks: [{ target: "vda", bus: "virtio", device: "disk", readonly: false, path: diskPath, format: "raw" }],
        nics: [],
        bound: [],
        faults: [],
        leftOut: [],
        hardware: '<domain type="kvm"><devices/></domain>',
      });
      return id;
    },
  };
}
