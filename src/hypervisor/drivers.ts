/** The table of compute drivers. Code outside this directory reads a driver's properties here, and never compares its name. */
import { cpus, totalmem } from "node:os";
import { join } from "node:path";
import { parseMemoryOption, type NodeConfig } from "../model/node/config.ts";
import { asRoostError, invalid, notFound, precondition } from "../base/errors.ts";
import type { Driver, DriverContext } from "./driver.ts";
import { checkLibvirtHost, openLibvirt } from "./libvirt/setup.ts";
import { FileDomainStore } from "./simulated/file-store.ts";
import { SimulatedDriver } from "./simulated/driver.ts";

interface DriverEntry {
  /** The hypervisor need not be available yet, because the agent waits for it. */
  open(context: DriverContext): Driver | Promise<Driver>;
  /** Why this host cannot run the driver's VMs yet, and what to do; null if it can. Absent: the driver needs nothing from the host. */
  checkHost?(config: NodeConfig): Promise<string | null>;
  /** True if its guests are processes on this host, and use the host's CPUs, firmware, bridges and files. */
  runsOnHost: boolean;
  /** Its guests are slow without /dev/kvm. A plugin reports its own acceleration. */
  usesKvm?: true;
  /** True if it has `Driver.guestAgents`. Other nodes use this to refuse a request early. */
  hasGuestAgents: boolean;
  /** The host memory that each VM needs beyond its guest's: the emulator's code and heap, disk caches and video memory. */
  vmOverheadMib?: number;
}

/** A new driver needs an entry here, and its name in the `driver` option (src/model/node/config.ts). */
const DRIVERS: Readonly<Record<string, DriverEntry>> = {
  libvirt: { open: openLibvirt, checkHost: checkLibvirtHost, runsOnHost: true, usesKvm: true, hasGuestAgents: true, vmOverheadMib: 128 },
  script: { open: openScript, checkHost: checkScriptHost, runsOnHost: true, hasGuestAgents: false },
  simulated: { open: openSimulated, runsOnHost: false, hasGuestAgents: false },
};

/** A witness runs no VMs, whatever its host could do. */
export const WITNESS_DRIVER = "simulated";

/** Returns undefined for a name that this program does not know, which another node may have reported. */
export function findDriver(name: string): DriverEntry | undefined {
  return Object.hasOwn(DRIVERS, name) ? DRIVERS[name] : undefined;
}

export function runsOnHost(name: string): boolean {
  return findDriver(name)?.runsOnHost === true;
}

/** @throws RoostError `not-found` if `config.driver` is not in the table */
export async function openDriver(context: DriverContext): Promise<Driver> {
  const entry = findDriver(context.config.driver);
  if (entry === undefined) throw notFound("driver", context.config.driver);
  return await entry.open(context);
}

/** Why this host cannot run VMs yet, and what to do; null if it can, as far as is visible from outside. */
export async function checkHypervisor(config: NodeConfig): Promise<string | null> {
  return (await findDriver(config.driver)?.checkHost?.(config)) ?? null;
}

/**
 * A driver sees only its own VMs. Another one would report a node's real VMs as gone, and the cluster would start them a second time elsewhere.
 * @param before the driver that the cluster knows for this node; undefined if there is none yet
 */
export function checkDriverSwitch({ driver, data }: Pick<NodeConfig, "driver" | "data">, before: string | undefined): void {
  const previous = findDriver(before ?? "");
  if (previous === undefined || previous === DRIVERS["simulated"] || previous === findDriver(driver)) return;
  throw precondition(
    "driver-changed",
    `the node in ${data} uses the ${before} driver, and the ${driver} driver would not see its VMs`,
    `start the node with \`--driver ${before}\`; to try the ${driver} driver, create another node with its own \`--data\` directory`,
  );
}

async function openScript({ config, ...context }: DriverContext): Promise<Driver> {
  if (config.driverProgram === "") throw invalid("--driver-program", "is required by the script driver", "see `roost docs plugins`");
  const { openScriptDriver } = await import("./script/driver.ts");
  const paths = { dir: join(config.data, "script"), pidPath: join(config.data, "script", "plugin.pid") };
  return await openScriptDriver({ ...context, ...paths, program: config.driverProgram });
}

async function checkScriptHost({ driverProgram }: NodeConfig): Promise<string | null> {
  const { requireTrustedProgram } = await import("./script/plugin.ts");
  return await requireTrustedProgram(driverProgram).then(
    () => null,
    (thrown: unknown) => `this host cannot run VMs yet: ${asRoostError(thrown).message}`,
  );
}

function openSimulated({ config, clusterId, owns, clock, log }: DriverContext): Driver {
  const [cpusText, numaText] = config.simulatedCpus.split("/");
  const host = {
    cpus: Number(cpusText === "" ? cpus().length : cpusText),
    numaNodes: Number(numaText ?? 1),
    hostDevices: config.hostDevices.split(",").filter(Boolean),
    memoryMib: parseMemoryOption(config.memory) ?? Math.floor(totalmem() / 2 ** 20),
  };
  const store = new FileDomainStore(join(config.data, "simulated"), { log });
  return new SimulatedDriver({ clusterId, owns, ...host }, { clock, log, store });
}
