/** The tier without daemons as a testbed (docs/development/random-tester.md). Import ../platform/loader.ts first, and then this file dynamically. */
import { volumeName, volumeReference } from "../../../src/model/volume/volume.ts";
import { MARKER_NAME } from "../../../src/storage/dir/pool-marker.ts";
import { listIdleVolumes } from "../data-model.ts";
import { type FaultName, findVolumeNode, findVolumeToDelete } from "../faults.ts";
import { parseCommand } from "../script.ts";
import { type Judge, type OpenTestbed, PATHS } from "../testbed.ts";
import { FastCluster } from "./cluster.ts";

type Inject = (cluster: FastCluster, judge: Judge, ...args: string[]) => void;

const INJECTORS: Partial<Record<FaultName, Inject>> = {
  "kill-agent": (cluster, _, node) => cluster.getMachine(node).find("agent")?.exit(),
  "kill-qemu"({ hosts }, { view }, name) {
    for (const host of hosts) if (host.domains.delete(view.vmIdByName.get(name) ?? "")) host.onDomainEvent();
  },
  "power-off"(cluster, _, node) {
    // The log needs no quorum, so it would go on where a real cluster stops.
    if (cluster.machines.every(({ isOn }) => isOn)) cluster.getHost(node).powerOff();
  },
  "jump-clock": (cluster, _, node, seconds) => void (cluster.getMachine(node).clockErrorMs = Number(seconds) * 1_000),
  fill: ({ storage }, _, filesystem) => void storage.faults.set(filesystem, "full"),
  stall: ({ storage }, _, filesystem) => void storage.faults.set(filesystem, "stalled"),
  "delete-file": deleteFile,
};

/** Anything that is not listed here is left out, so a new step or command needs nothing from this tier. */
const STEPS = new Set([...Object.keys(INJECTORS), "wait", "wait-steps", "interrupt", "repair", "fail-over", "check-protection"]);
const COMMANDS = new RegExp(
  `^(${[
    "vm (create|clone|set|start|stop|restart|pause|unpause|suspend|resume|migrate|protect|unprotect|move-disks|replace-disk|delete|undelete)",
    "(vm|volume|snapshot|backup|task|trash|service|firewall|node|pool) (list|show|tasks)",
    "volume (create|clone|set|resize|attach|detach|delete|undelete)",
    "snapshot (create|rollback|copy|delete|undelete)",
    "template (create|delete)",
    "image (import .* --(node|from-vm)|delete)",
    "backup (create|copy|delete|undelete|verify|schedule \\w+)",
    "backup store (create \\S+ --path|scan|gc|set|show-key|delete)",
    "service (apply|scale|start|stop|delete)",
    "node (drain|undrain|disable|enable|set|fence)",
    "(schedule|policy|vdc|firewall|network) (create|set|run|delete)",
    "restore|retention release|trash empty|task cancel|settings set|zone set|doctor|status",
  ].join("|")})( |$)`,
);
/** Replicas, live restores and uploads need a daemon. */
const UNSUPPORTED_FLAGS = new Set(["--max-loss", "--live", "--resume"]);
const MAX_WRITE_INTERVAL_MS = 3_000;

function canRun(line: string): boolean {
  const { commands } = parseCommand(line) ?? {};
  if (commands === undefined) return STEPS.has(line.split(" ", 1)[0]!) || /^write \S+\.json /.test(line);
  return commands.every((words) => COMMANDS.test(words.join(" ")) && !words.some((word) => UNSUPPORTED_FLAGS.has(word)));
}

export const openFastTier: OpenTestbed = async (seed, judge) => {
  const cluster = new FastCluster(seed, judge);
  const { simulation, storage, hosts } = cluster;
  const letGuestsWrite = (): void => {
    for (const host of hosts) for (const domain of host.domains.values()) host.useDisks(domain);
    simulation.queue.after(simulation.random.below(MAX_WRITE_INTERVAL_MS), letGuestsWrite);
  };
  await cluster.create();
  letGuestsWrite();
  return {
    get nowMs() {
      return simulation.nowMs;
    },
    lostFiles: storage.destroyed,
    failedStorageDisks: [],
    setup: [`pool create shared --path ${PATHS.shared} --shared`],
    hosts: null,
    canRun,
    runUntil: (done, limitMs) => simulation.runUntil(done, limitMs),
    start: (node, { words, input }, onEnd) => cluster.start(cluster.getMachine(node), words, onEnd, input),
    writeFile: (path, content) => cluster.writeFile(path, content),
    createForeignDisk: () => false,
    isOn: (node) => cluster.getMachine(node).isOn,
    findAgent: (node) => cluster.getMachine(node).find("agent"),
    inject(fault, args) {
      const inject = INJECTORS[fault];
      if (inject === undefined) judge.fail(`not simulated: the fault ${fault}`);
      else inject(cluster, judge, ...args);
    },
    repair: () => repair(cluster),
    listGuests: () =>
      hosts.flatMap(({ domains }) =>
        [...domains.values()].map(({ vmId, bootId, state }) => ({ vmId, bootId, isRunning: state === "running" })),
      ),
    checkIdleVolumes() {
      checkIdleVolumes(cluster, judge);
      return true;
    },
    listPoolFiles: (node, pool) => [MARKER_NAME, ...storage.list(node, pool === "local" ? "fast" : "shared").keys()],
    close: () => {},
  };
};

/** No guest here can hold the only copy of a disk, so it leaves a file alone while its VM has a claim. */
function deleteFile({ storage }: FastCluster, { view, model }: Judge, vmName: string, target: string): void {
  const volume = findVolumeToDelete(view, vmName, target);
  const node = volume && findVolumeNode(view, volume);
  if (volume === undefined || node === undefined || view.vms.get(volume.vmId ?? "")?.claim !== null) return;
  if (!storage.list(node, volume.pool).delete(volume.file)) return;
  storage.destroyed.add(volumeReference(volume));
  model.destroyed.add(volume.id);
}

function repair(cluster: FastCluster): void {
  cluster.storage.faults.clear();
  for (const machine of cluster.machines) {
    machine.clockErrorMs = 0;
    if (machine.isOn) continue;
    machine.powerOn();
    cluster.startAgent(machine);
  }
}

function checkIdleVolumes(cluster: FastCluster, { view, model, fail }: Judge): void {
  const { storage } = cluster;
  for (const volume of listIdleVolumes(view)) {
    const node = findVolumeNode(view, volume);
    if (node === undefined) continue;
    const file = storage.find(node, volume);
    const reference = volumeReference(volume);
    if (file !== undefined) model.check(volume.id, file.content, `volume ${volumeName(volume)}`);
    else if (model.hasData(volume.id) && !storage.destroyed.has(reference)) fail(`data loss: ${reference} is missing on ${node}`);
  }
}
