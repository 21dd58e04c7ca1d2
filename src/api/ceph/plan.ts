/** Chooses disks for the cluster storage, and finds what their hosts lack. */
import { POOL_DATA, POOL_DATA_HINT } from "../../model/pool/pool.ts";
import { createHash } from "node:crypto";
import { computeCephMemoryMib } from "../../agent/ceph/config.ts";
import type { BlockDevice } from "../../agent/ceph/disks.ts";
import { formatBytes, formatDuration, formatMib } from "../../base/units.ts";
import type { HostDisk__Output, StoragePlan__Output, StorageProblem__Output } from "../../gen/roost/v1/cluster_storage.ts";
import type { Node } from "../../model/node/node.ts";
import { getNodeLimits, sumHolds } from "../../model/placement/capacity.ts";
import { getSettings } from "../../model/placement/constraints.ts";
import { type Ceph, checkCephVersion, findCeph, VERSION_HINT, mayBeForgottenOsd } from "../../model/ceph/ceph.ts";
import { findFullestDisk } from "../../model/ceph/capacity.ts";
import { getFullRatios } from "../../model/ceph/safety.ts";
import { DEFAULT_REPLICAS } from "../../model/pool/storage-policy.ts";
import type { View } from "../../model/view.ts";
import { type HostInspection, type InspectedHost, toHostDisk } from "./hosts.ts";

export interface DiskSelection extends Pick<Ceph, "profile" | "network"> {
  /** If there are none and `fileSizeBytes` is 0, every available disk is chosen. */
  named: readonly { nodeId: string; device: string }[];
  wipe: boolean;
  /** Adds a file to each host. */
  fileSizeBytes: number;
}

/** Ceph warns from 50 ms. Beyond the monitors' lease, they cannot keep a quorum. */
const SKEW_MS = { warning: 50, blocking: 500 };
const MONITOR_BYTES = 2 ** 30;

export class StoragePlanner {
  readonly disks: { node: Node; disk: HostDisk__Output }[] = [];
  readonly #problems: StorageProblem__Output[] = [];
  readonly #view: View;
  readonly #selection: DiskSelection;
  readonly #hosts: InspectedHost[];
  /** The values of `rotational` that the automatic selection takes. */
  readonly #types: Set<boolean>;
  /** The named disks would mix hard disks with SSDs for the first time. */
  readonly isMixing: boolean;

  constructor(view: View, selection: DiskSelection, hosts: readonly HostInspection[]) {
    this.#view = view;
    this.#selection = selection;
    this.#hosts = hosts.filter((host) => "devices" in host);
    const members = [...view.cephDisks.values()];
    const own = new Set(members.flatMap(({ device, rotational = false }) => (device === null ? [] : rotational)));
    const countHosts = (rotational: boolean): number =>
      this.#hosts.filter((host) => this.#listAvailable(host).some((one) => one.rotational === rotational)).length;
    this.#types = own.size > 0 ? own : new Set([countHosts(false) < Math.min(DEFAULT_REPLICAS, countHosts(true))]);
    for (const host of hosts) {
      const isNamed = selection.named.some(({ nodeId }) => nodeId === host.node.id);
      if ("failure" in host) this.addProblem(host.node, isNamed, host.failure, "add its disks later with `roost storage disk add`");
      else this.#checkHost(host, this.#chooseDisks(host));
    }
    const added = this.disks.map(({ disk }) => disk);
    this.isMixing =
      own.size < 2 && new Set([...own, ...added.flatMap(({ device, rotational }) => (device === "" ? [] : rotational))]).size > 1;
    if (this.isMixing) this.addProblem(null, false, "this mixes hard disks with SSDs, which slows down every volume");
    const before = getFullRatios(members);
    const after = getFullRatios([...members, ...added]);
    if (after.full < before.full && (findFullestDisk(view, findCeph(view)?.status ?? null)?.ratio ?? 0) > after.nearfull)
      this.addProblem(null, true, `so small a disk would make writes stop at ${Math.round(100 * after.full)}% full`, "use a larger one");
  }

  #listAvailable({ node, devices }: InspectedHost): BlockDevice[] {
    return devices.filter((one) => one.isPlain && toHostDisk(this.#view, node, one).state === "available");
  }

  addProblem(node: Node | null, blocking: boolean, message: string, hint = ""): void {
    this.#problems.push({ node: node?.name ?? "", message, hint, blocking });
  }

  toPlan(): StoragePlan__Output {
    const disks = this.disks.map(({ disk }) => disk);
    const chosen = JSON.stringify(disks.map(({ node, stablePath, sizeBytes, signatures }) => [node, stablePath, sizeBytes, signatures]));
    const isChosen = (skipped: HostDisk__Output): boolean =>
      disks.some(({ node, device }) => node === skipped.node && device === skipped.device);
    const { named, fileSizeBytes } = this.#selection;
    const listed = named.length > 0 || fileSizeBytes > 0 ? [] : this.#hosts;
    const all = listed.flatMap(({ node, devices }) =>
      devices.filter(({ isPlain }) => isPlain).map((one) => toHostDisk(this.#view, node, one)),
    );
    const explain = ({ reason, rotational }: HostDisk__Output): string =>
      reason || (this.#types.has(rotational) ? "" : "hard disks are mixed with SSDs only if you name them");
    return {
      id: createHash("sha256").update(chosen).digest("base64url").slice(0, 16),
      disks,
      skipped: all.filter((disk) => !isChosen(disk) && disk.state !== "member").map((disk) => ({ ...disk, reason: explain(disk) })),
      problems: this.#problems.toSorted((a, b) => Number(b.blocking) - Number(a.blocking)),
    };
  }

  /** Returns how many it has chosen. */
  #chooseDisks(host: InspectedHost): number {
    const { node, devices } = host;
    const { named, fileSizeBytes, wipe } = this.#selection;
    const before = this.disks.length;
    if (fileSizeBytes > 0) {
      const file = { device: "", stablePath: "", model: "", reason: "", signatures: [], rotational: false };
      this.disks.push({ node, disk: { ...file, node: node.name, sizeBytes: fileSizeBytes, state: "available" } });
      return 1;
    }
    const chosen = new Set(named.length > 0 ? [] : this.#listAvailable(host).filter(({ rotational }) => this.#types.has(rotational)));
    for (const { device: path } of named.filter(({ nodeId }) => nodeId === node.id)) {
      const device = devices.find((one) => one.path === path || one.aliases.includes(path));
      if (device === undefined) this.addProblem(node, true, `it has no disk ${path}`, "list the disks with `roost storage disk list`");
      else chosen.add(device);
    }
    for (const device of chosen) {
      const disk = toHostDisk(this.#view, node, device);
      const refuse = (why: string, hint?: string): void => this.addProblem(node, true, `cannot use ${device.path}: ${why}`, hint);
      const twin = this.#findOtherHost(node, device);
      if (disk.state === "member" || disk.state === "unusable") refuse(disk.reason);
      else if (mayBeForgottenOsd(this.#view.ceph.get("self"), device.signatures))
        refuse("it holds an OSD of this cluster storage, which the recovered state does not list", FORGOTTEN_OSD_HINT);
      else if (disk.state === "has-data" && !wipe) refuse(disk.reason, adviseOnData(device));
      else if ([...chosen].some(({ partitions }) => partitions.includes(device.path))) refuse("the whole disk is named as well");
      else if (
        twin !== undefined &&
        (named.length === 0 || this.disks.some((one) => one.node === twin && one.disk.stablePath === disk.stablePath))
      )
        refuse(`${twin.name} has the same disk (WWN ${device.wwn})`, "name the hosts' own disks with `--disk`");
      else this.disks.push({ node, disk });
    }
    return this.disks.length - before;
  }

  #findOtherHost(node: Node, { wwn }: BlockDevice): Node | undefined {
    return this.#hosts.find((other) => other.node !== node && other.devices.some((one) => wwn !== "" && one.wwn === wwn))?.node;
  }

  #checkHost({ node, missingPackages, cephVersion, address, freeBytes, skewMs }: InspectedHost, disks: number): void {
    const { profile, network, fileSizeBytes } = this.#selection;
    const isInit = findCeph(this.#view) === null;
    if (disks === 0 && !isInit) return;
    const hasMonitor = isInit && node.role === "voter";
    // Any other host only cannot run VMs from the pool.
    const isNeeded = disks > 0 || hasMonitor;
    if (missingPackages.length > 0)
      this.addProblem(
        node,
        isNeeded,
        "packages are missing",
        `run \`apt-get install --no-install-recommends ${missingPackages.join(" ")}\` there`,
      );
    // Even a point release can create keys that the one before it cannot read.
    const other = this.#hosts.find((host) => checkCephVersion("", host.cephVersion) === null && host.cephVersion !== cephVersion);
    const problem = checkCephVersion("it", cephVersion) ?? (other && `it has Ceph ${cephVersion}, unlike ${other.node.name}`);
    if (missingPackages.length === 0 && problem !== undefined) this.addProblem(node, isInit && isNeeded, problem, VERSION_HINT);
    if (address === "")
      this.addProblem(node, isNeeded, `it has no address in ${network ?? "the cluster network"}`, "give it one, or bring the link up");
    const neededMib = computeCephMemoryMib(profile, { hasMonitor, disks });
    const freeMib = Math.max(0, getNodeLimits(node, getSettings(this.#view)).memoryMib - sumHolds(this.#view, node.id).memoryMib);
    if (neededMib > freeMib)
      this.addProblem(
        node,
        true,
        `it needs ${formatMib(neededMib)} of memory, but has ${formatMib(freeMib)} free`,
        "stop or migrate some VMs, or use fewer disks",
      );
    const neededBytes = fileSizeBytes + (hasMonitor ? MONITOR_BYTES : 0);
    if (neededBytes > freeBytes)
      this.addProblem(
        node,
        true,
        `it needs ${formatBytes(neededBytes)} in its data directory, but has ${formatBytes(freeBytes)} free`,
        "free up space there",
      );
    if (hasMonitor && skewMs > SKEW_MS.warning)
      this.addProblem(
        node,
        skewMs > SKEW_MS.blocking,
        `its clock is off by ${formatDuration(skewMs)} or more`,
        "run `timedatectl set-ntp true` on every host",
      );
  }
}

const FORGOTTEN_OSD_HINT =
  "bring it back with `roost storage recover`; if you are sure that its data is not needed, erase it on its host with `wipefs --all`";

/** Never suggests erasing what may be the disks of this or another cluster's VMs. */
function adviseOnData({ signatures, osdUuids }: BlockDevice): string {
  if (signatures.includes(POOL_DATA)) return POOL_DATA_HINT;
  if (osdUuids.length > 0)
    return "choose another disk; if it is from a cluster storage that you still need, see `roost docs storage-recovery`";
  return "pass `--wipe` to erase it";
}
