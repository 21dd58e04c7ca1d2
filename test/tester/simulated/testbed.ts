/** The simulated hosts as a testbed. Import ../platform/loader.ts first, and then this file dynamically. */
// It draws a key when it loads. Inside a process, that would shift the random numbers of the first run.
import "../../../src/web/session-key.ts";
import { volumeReference } from "../../../src/model/volume/volume.ts";
import { listFiles } from "../platform/filesystem.ts";
import { currentProcess, outsideProcesses } from "../platform/kernel.ts";
import { DISK_FILE, type Drivers, type OpenTestbed, PATHS } from "../testbed.ts";
import { listDevices } from "./block-stores.ts";
import { SimulatedCluster } from "./cluster.ts";
import { INJECTORS, repair } from "./faults.ts";
import { FileDamage } from "./file-damage.ts";
import { Guests } from "./guests.ts";
import { createHosts } from "./hosts.ts";
import { DRIVER_PAIRS, getPoolFlags } from "./pools.ts";
import { StoreFaults } from "./store-faults.ts";
import { SwitchMonitor } from "./switches.ts";
import { listVsphereGuests, watchVsphere } from "./vsphere.ts";

/** Consecutive seeds go through all pairs of drivers. */
export const openVariedSimulation: OpenTestbed = (seed, judge, drivers = chooseDrivers(seed)) => openSimulation(seed, judge, drivers);

export const openSimulation: OpenTestbed = async (seed, judge, drivers = { local: "dir", shared: "dir" }) => {
  const switches = new SwitchMonitor(judge);
  const cluster: SimulatedCluster = new SimulatedCluster(seed, {
    onLog({ machine }, level, message, fields) {
      const isOutOfSpace = message === "fatal" && /no space left/i.test(String(fields["error"]));
      judge.onLog(machine.name, level, isOutOfSpace ? "the agent has exited" : message, fields);
    },
    onCall(path, request) {
      if ("withNodes" in request) cluster.stoppingAgents.add(currentProcess());
      if (!("dryRun" in request && request.dryRun === true)) judge.onCall(path.split("/")[2]!);
    },
    onConsensusMessage: (...args) => outsideProcesses(() => judge.onConsensusMessage(...args)),
    onSwitchBase: (base) => judge.onSwitchBase(base),
    onLinksOpened: (process) => switches.onLinksOpened(process),
    onFrame: (...args) => switches.onFrame(...args),
    onHostChange: (...args) => switches.onHostChange(...args),
    onForeignWrite: (...args) => switches.onForeignWrite(...args),
    onRebuild: (...args) => outsideProcesses(() => judge.onRebuild(...args)),
    onOpen: (...args) => guests.files.checkOpen(...args),
    onGuestResumed: () => simulation.queue.after(1, () => guests.useDisks()),
    onBug: ({ stack }) => judge.fail(`bug: ${stack}`),
    onUnsimulated: (what) => judge.fail(`not simulated: ${what}`),
  });
  const { simulation } = cluster;
  const guests: Guests = new Guests(simulation, judge);
  const target = {
    cluster,
    guests,
    view: judge.view,
    model: judge.model,
    stores: new StoreFaults(cluster, judge.view),
    damage: new FileDamage(guests),
  };
  watchVsphere(simulation, judge);
  await cluster.create();
  return {
    get nowMs() {
      return simulation.nowMs;
    },
    lostFiles: guests.destroyed,
    failedStorageDisks: [],
    localPool: getPoolFlags(drivers, "local"),
    setup: [
      `pool create shared ${getPoolFlags(drivers, "shared")} --shared`,
      "network create lan --bridge br0 --subnet 192.0.2.0/24 --gateway 192.0.2.254 --first-ip 192.0.2.200 --size 20",
    ],
    hosts: createHosts(target, switches),
    canRun: (line) => drivers.shared === "dir" || !line.startsWith(`write ${PATHS.shared}/`),
    runUntil: (done, limitMs) => simulation.runUntil(done, limitMs),
    start: (node, { words, input }, onEnd) => cluster.start(cluster.getMachine(node), words, onEnd, input),
    writeFile: (path, content) => cluster.writeFile(path, content),
    createForeignDisk: ({ node, pool }, name, content = DISK_FILE.content) =>
      cluster.writeFile(`${PATHS[pool]}/${name}`, content, cluster.getMachine(node)),
    isOn: (node) => cluster.getMachine(node).isOn,
    findAgent: (node) => cluster.getMachine(node).find("agent"),
    inject: (fault, args) => INJECTORS[fault](target, ...args),
    repair: () => repair(target),
    listGuests: () => [
      ...listVsphereGuests(simulation, judge),
      ...guests.listAll().map(({ domain, bootedMs, isFrozen }) => ({
        vmId: domain.vmId,
        bootId: `${bootedMs}`,
        isRunning: domain.state === "running",
        isFrozen,
      })),
    ],
    checkIdleVolumes() {
      guests.checkIdleVolumes();
      return true;
    },
    inspectFile(volume) {
      const file = guests.findFile(volume);
      if (file !== undefined) return guests.files.damaged.has(file) ? "damaged" : null;
      return guests.destroyed.has(`${guests.locate(volume)?.machine.name} ${volumeReference(volume)}`) ? "missing" : null;
    },
    listPoolFiles(node, pool) {
      const { root } = cluster.getMachine(node).mounts.findFilesystem(PATHS[pool]);
      return [...(listDevices(root)?.keys() ?? listFiles(root))];
    },
    close: () => {},
  };
};

/** Other choices take the seed modulo 2 or 4. Shifting the order for each hundred seeds lets every driver meet all of them. */
function chooseDrivers(seed: number): Drivers {
  return DRIVER_PAIRS[(seed + Math.floor(seed / 100)) % DRIVER_PAIRS.length]!;
}
