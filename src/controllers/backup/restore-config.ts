/** Turns the configuration in a backup into one that this cluster accepts. Anyone who can write to the store controls the manifest. */
import { damaged, denied, invalid, precondition, RoostError, type Violation } from "../../base/errors.ts";
import { serviceDefinition } from "../../base/rpc/rpc.ts";
import { validateSchema } from "../../base/schema.ts";
import { findHostDependencies } from "../../hypervisor/libvirt/xml/guest-hardware.ts";
import { nameDeletedVdc } from "../../model/access/vdc-identity.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import type { VmBackup } from "../../model/backup/backup.ts";
import { checkLeasable, findNetworkByName, withBridges } from "../../model/network/network.ts";
import { isForeignSource, preferredPool } from "../../model/pool/pool.ts";
import { type VmConfig, vmConfigSchema } from "../../model/snapshot/snapshot.ts";
import { volumeReference, findAttachedVolume } from "../../model/volume/volume.ts";
import { findInPlaceFile, isOmittedDisk, isOwnDisk } from "../../model/volume/own-disk.ts";
import { pick } from "../../base/pick.ts";
import { getBackupVolumeId, isLeftOutOfBackups } from "../../model/backup/contents.ts";
import { isNodeLost } from "../../state/node/transitions.ts";
import { isLocalPool } from "../../model/volume/disk-transfer.ts";
import { planMachine } from "./adopted-machine.ts";
import { findDefaultNetwork, canUseNetwork } from "../../model/network/tenancy.ts";
import type { View } from "../../model/view.ts";
import type { ReceivedDefinition } from "../../model/vm/definition-format.ts";
import { isValidLayout } from "../../model/vm/machine-layout.ts";
import { type DefinitionResult, validateDefinition } from "../../model/vm/validate.ts";
import type { DefinitionContext } from "../../model/vm/validator.ts";
import {
  getSystemUuid,
  DEFAULT_VDC,
  type DiskDefinition,
  listDefinitions,
  type NicDefinition,
  type Vm,
  type VmDefinition,
} from "../../model/vm/vm.ts";
import type { BackupDisk, BackupManifest } from "../../storage/backup/contract.ts";
import { isInVmPartition } from "../../model/access/grants.ts";
import { isHostDisk } from "../../model/volume/host-disk.ts";
import { toDefinition } from "../../model/vm/definition-message.ts";
import type { Command } from "../../state/commands.ts";
import { deriveDefinition, describeWithheld } from "../../model/vm/inheritance.ts";
import { isPrivateFile } from "../../model/volume/owners.ts";
import { listSources } from "../../model/volume/sources.ts";
import { isKnownToExist } from "../../model/volume/users.ts";
import { repairDefinition } from "../../model/backup/repair-definition.ts";
import { findCurrentName, mapNames } from "../../model/renaming.ts";
import { formatNicVlans, hasVlans, pickVlans } from "../../model/network/vlans.ts";

export interface ConfigRequest {
  /** With what a tenant's view leaves out. Addresses and identities must be unique in the whole cluster. */
  wholeView: View;
  backup: VmBackup;
  manifest: BackupManifest;
  /** The VM that gets the configuration, and whether it exists already. */
  vmId: string;
  name: string;
  pool: string | undefined;
  poolMap: Readonly<Record<string, string>>;
  networkMap: Readonly<Record<string, string>>;
  skipMissing: boolean;
  /** The caller may supply hypervisor XML, if it refers to nothing on a host. */
  isAdmin: boolean;
  /** No VM on a network gets this configuration, so its identity cannot clash with that of another. */
  isIsolated?: boolean;
  /** The original may be running in another cluster, where nothing here can see its identity. */
  isSecondMachine?: boolean;
  /** The configuration is for the temporary VM of a test. */
  isTest?: boolean;
  /** Only the disks of the configuration are used. */
  isDiskList?: boolean;
  /** Applied before anything else. */
  edit?: (definition: VmDefinition) => VmDefinition;
}

const BRIDGE_PREFIX = "bridge:";

/** What `restore.start` takes from a manifest. */
export type RestoredContent = Pick<Command<"restore.start">, "config" | "disks" | "kept">;

/** @returns the validated configuration with the disks to restore, and a warning for each part of it that had to change */
export function adaptConfig(view: View, given: ConfigRequest): { content: RestoredContent; warnings: string[] } {
  const problem = validateSchema(vmConfigSchema, given.manifest.config);
  if (problem !== null) throw damaged(`the configuration in backup ${given.backup.id} (${problem})`);
  const request = { ...given, manifest: followRenames(view, given) };
  const { manifest, edit = (definition) => definition } = request;
  const adapter = new Adapter(view, request);
  const { layout } = manifest.config;
  const hardware = adapter.adaptHardware();
  const machine = planMachine(manifest, manifest.config.definition, hardware !== undefined);
  const adapted = adapter.adaptDefinition(edit(machine.definition));
  const { definition, warnings: repairs } = repairDefinition(adapted, (one) => listViolations(one, request));
  const instanceId = adapter.chooseInstanceId();
  const config: VmConfig = {
    ...(instanceId !== undefined && { instanceId }),
    definition: withBridges(view, requireValid(definition, request)),
    ...(hardware !== undefined && { hardware }),
    ...(layout !== undefined && isValidLayout(layout) && hardware === manifest.config.hardware && { layout }),
  };
  const kept = adapter.keptDisks.map(({ target }) => target);
  const disks = machine.disks.filter((disk) => !adapter.isKept(disk)).map((disk) => toRestoredDisk(manifest, disk));
  const warnings = [...adapter.warnings, ...(request.isDiskList === true ? [] : [...machine.warnings, ...repairs])];
  return { content: { config, disks, ...(kept.length > 0 && { kept }) }, warnings };
}

/** A name that the caller has mapped stays, and so do those of another cluster. */
function followRenames(view: View, { backup, manifest, poolMap, networkMap }: ConfigRequest): BackupManifest {
  if (backup.foreign === true) return manifest;
  const follow = (rows: ReadonlyMap<string, { name: string }>, mapped: object) => (name: string) =>
    Object.hasOwn(mapped, name) ? name : findCurrentName(rows.values(), name, backup.atMs);
  const inPools = mapNames(manifest.config, "pool", follow(view.pools, poolMap));
  const inNetworks = mapNames(inPools, "network", follow(view.networks, networkMap));
  return { ...manifest, config: mapNames(inNetworks, "node", follow(view.nodes, {})) };
}

function toRestoredDisk({ config }: BackupManifest, stored: BackupDisk): RestoredContent["disks"][number] {
  const wasInPlace = config.definition.disks.some((disk) => disk.target === stored.target && !isOwnDisk(disk));
  return { ...pick(stored, ["target", "volumeId", "sizeBytes", "standaloneName"]), ...(wasInPlace && { wasInPlace }) };
}

/** Applies the rules of `vm create`, which are written for a definition as it arrives over the API. */
export function validateStoredDefinition(definition: VmDefinition, context: Omit<DefinitionContext, "arch">): DefinitionResult {
  const method = serviceDefinition("roost.v1.VmService")["CreateVm"]!;
  const sent = method.requestSerialize({ definitions: [toDefinition(definition, true)] });
  const [received] = (method.requestDeserialize(sent) as { definitions: [ReceivedDefinition] }).definitions;
  return validateDefinition(received, { ...context, arch: definition.arch });
}

function listViolations(definition: VmDefinition, { vmId, isDiskList = false }: ConfigRequest): Violation[] {
  const checked = validateStoredDefinition(definition, { vmId, isDiskList });
  return checked.ok ? [] : checked.violations;
}

function requireValid(definition: VmDefinition, { backup, vmId, isDiskList = false }: ConfigRequest): VmDefinition {
  const checked = validateStoredDefinition(definition, { vmId, isDiskList });
  if (checked.ok) return checked.definition;
  throw new RoostError(
    { kind: "invalid", violations: checked.violations },
    `the VM definition in backup ${backup.id} cannot be used; restore its disks one by one with \`--disk\``,
  );
}

/** Another cluster's vdcs are matched by name, but that cluster may have given the name to another tenant. */
function isOfEarlierVdc({ vmBackups }: View, { foreign, foreignClusterId, vdc, vdcId, atMs }: VmBackup): boolean {
  if (foreign !== true || vdcId === undefined) return false;
  const namesakes = [...vmBackups.values()].filter((one) => one.foreignClusterId === foreignClusterId && one.vdc === vdc);
  return namesakes.some((one) => one.vdcId !== undefined && one.vdcId !== vdcId && one.atMs > atMs);
}

class Adapter {
  readonly warnings = new Set<string>();
  /** The disks of the VM that is being replaced which backups leave out, or which this one has. They stay as they are. */
  readonly keptDisks: DiskDefinition[];
  readonly #view: View;
  readonly #request: ConfigRequest;
  /** The VM that is being replaced. */
  readonly #current: Vm | undefined;
  #isOfEarlierVdc: boolean | undefined;

  constructor(view: View, request: ConfigRequest) {
    this.#view = view;
    this.#request = request;
    this.#current = view.vms.get(request.vmId);
    const { disks = [] } = (request.isDiskList === true ? undefined : (this.#current?.nextDefinition ?? this.#current?.definition)) ?? {};
    const isLacking = (disk: DiskDefinition): boolean =>
      isOwnDisk(disk) && (this.#wasLeftOut(disk) || this.#wasTakenOver(disk)) && !this.#isStored(disk);
    this.keptDisks = disks.filter((disk) => (isLeftOutOfBackups(disk) || isLacking(disk)) && this.#canKeep(disk));
  }

  /** True if the backup's disk is not restored, because the VM keeps the one that has its target or its volume. */
  isKept({ target, volumeId }: { target: string; volumeId?: string | undefined }): boolean {
    return this.keptDisks.some((disk) => disk.target === target || getBackupVolumeId(this.#request.vmId, disk) === volumeId);
  }

  #isStored(disk: DiskDefinition): boolean {
    return this.#request.manifest.disks.some(({ volumeId }) => volumeId === getBackupVolumeId(this.#request.vmId, disk));
  }

  /** The restore would detach that volume, and pass over its data. */
  #rejectDisplaced(kept: DiskDefinition, volumeId: string | undefined): void {
    const { vmId, backup } = this.#request;
    const moved = this.#current?.definition.disks.find(
      (disk) => !this.keptDisks.includes(disk) && disk.target !== kept.target && getBackupVolumeId(vmId, disk) === volumeId,
    );
    if (moved === undefined) return;
    const reason = `${kept.target} of backup ${backup.id} is now ${moved.target}, and the present ${kept.target} is left out of backups`;
    throw precondition("target-taken", reason, `first detach the present ${kept.target}, or restore the disks with \`--disk\``);
  }

  #wasLeftOut({ target }: DiskDefinition): boolean {
    const { config, disks } = this.#request.manifest;
    const disk = config.definition.disks.find((one) => one.target === target);
    return disk !== undefined && isOwnDisk(disk) && disk.backup === false && disks.every((one) => one.target !== target);
  }

  /** True if the VM's own disk has replaced a file that it used in place, and that the backup lacks. */
  #wasTakenOver(own: DiskDefinition): boolean {
    const { manifest, wholeView, vmId } = this.#request;
    const disk = manifest.config.definition.disks.find(({ target }) => target === own.target);
    if (disk === undefined || isOwnDisk(disk) || disk.readonly || manifest.disks.some(({ target }) => target === own.target)) return false;
    return findAttachedVolume(wholeView, vmId, own)?.sourceId !== undefined;
  }

  /** A disk on a failed node would keep the VM from being restored anywhere else, where its name may mean other data. */
  #canKeep(disk: DiskDefinition): boolean {
    const { wholeView, skipMissing } = this.#request;
    const home = wholeView.nodes.get(this.#current!.homeNodeId ?? "");
    const isLocal = isHostDisk(disk) || isLocalPool(wholeView, findInPlaceFile(disk)?.pool ?? disk.pool);
    if (home === undefined || !isLocal || !isNodeLost(home)) return true;
    if (skipMissing || home.state === "removed") return false;
    const reason = `backups leave out disk ${disk.target}, which is on node ${home.name}, and that is ${home.state}`;
    throw precondition("not-in-backup", reason, "restore the VM without that disk's data by passing `--skip-missing`");
  }

  adaptDefinition(stored: VmDefinition): VmDefinition {
    const original = this.#derive(stored);
    const { bootOrder, boot, smbiosUuid, ...rest } = original;
    const isUuidTaken = smbiosUuid !== undefined && this.#isUuidTaken(smbiosUuid);
    if (isUuidTaken) this.warnings.add(`SMBIOS UUID ${smbiosUuid} is in use, so the VM gets a new one`);
    const vdc = this.#chooseVdc();
    const disks = this.#adaptDisks(original.disks).filter((disk) => this.#mayKeepDisk(disk, vdc));
    const mapBootFile = (reference: string): string => {
      const mapped = this.#mapFile(reference);
      if (this.#mayRead(mapped, vdc)) return mapped;
      throw denied(
        "boot-file-not-granted",
        `backup ${this.#request.backup.id} boots ${mapped}, which is not available to vdc ${vdc}`,
        "restore its disks one by one with `--disk`",
      );
    };
    const order = bootOrder?.filter((entry) => entry === "cdrom" || disks.some(({ target }) => target === entry));
    return {
      ...rest,
      name: this.#request.name,
      vdc,
      ha: this.#adaptHa(original),
      boot: boot && { ...boot, kernel: mapBootFile(boot.kernel), initrd: boot.initrd && mapBootFile(boot.initrd) },
      disks,
      nics: original.nics.flatMap((nic) => this.#adaptNic(nic) ?? []),
      ...(order !== undefined && { bootOrder: order }),
      ...(smbiosUuid !== undefined && !isUuidTaken && { smbiosUuid }),
    };
  }

  #derive(stored: VmDefinition): VmDefinition {
    const { name, backup, isTest, isDiskList } = this.#request;
    if (isDiskList === true) return stored;
    if (isTest === true) return deriveDefinition(stored, { purpose: "restore-test" });
    if (this.#current !== undefined)
      return deriveDefinition(stored, { purpose: "restore-in-place", present: this.#current.nextDefinition ?? this.#current.definition });
    const newcomer = { view: this.#view, name, vdc: this.#chooseVdc(), isBeside: name !== backup.vmName };
    const derived = deriveDefinition(stored, { purpose: "restore-as-new", newcomer });
    for (const warning of describeWithheld(this.#view, stored, derived)) this.warnings.add(warning);
    return derived;
  }

  /** A tenant may not name a node outside the VM's partition, and a node that has gone since must not block their restore. */
  #adaptHa(original: VmDefinition): VmDefinition["ha"] {
    const { replicaNode, ...ha } = original.ha;
    const isKept = replicaNode === undefined || replicaNode === this.#current?.definition.ha.replicaNode;
    const node = this.#view.nodes.get(this.#view.nodeIdByName.get(replicaNode ?? "") ?? "");
    if (isKept || isInVmPartition(node, original)) return original.ha;
    this.warnings.add(`${replicaNode} is not a node in the VM's partition, so roost chooses the node for its replica`);
    return ha;
  }

  /** Undefined if the guest will be a second machine, beside the original or beside another restore of it. */
  chooseInstanceId(): string | undefined {
    if (this.#request.isSecondMachine === true) return undefined;
    const { config, vmId } = this.#request.manifest;
    // It is written into the cloud-init seed, so it is limited to the characters of an id.
    const id = (config.instanceId ?? vmId).replaceAll(/[^\w-]/g, "").slice(0, 64);
    if (this.#request.isIsolated === true || id === (this.#current?.instanceId ?? this.#current?.id)) return id;
    if (!this.#listOtherVms().some((vm) => (vm.instanceId ?? vm.id) === id || getSystemUuid(vm) === id)) return id;
    this.warnings.add("another VM has the identity in the backup, so this one has its own system UUID and cloud-init instance ID");
    return this.#current?.instanceId;
  }

  #isUuidTaken(uuid: string): boolean {
    const isUsedBy = (vm: Vm): boolean => listDefinitions(vm).some((definition) => getSystemUuid({ ...vm, definition }) === uuid);
    const { isIsolated = false, isSecondMachine = false } = this.#request;
    return !isIsolated && (isSecondMachine || this.#listOtherVms().some(isUsedBy));
  }

  #listOtherVms(): Vm[] {
    const { vms } = this.#request.wholeView;
    return [...vms.values()].filter(
      ({ id, restoreTest, desired }) => id !== this.#request.vmId && restoreTest === undefined && !desired.deleted,
    );
  }

  #isUsedElsewhere(uses: (definition: VmDefinition) => boolean): boolean {
    return [...this.#request.wholeView.vms.values()].some((vm) => vm.id !== this.#request.vmId && listDefinitions(vm).some(uses));
  }

  /** The VM that is being replaced, or else the one that was backed up. */
  #findOriginal(): Vm | undefined {
    const { vmId } = this.#request.backup;
    return this.#current ?? this.#view.vms.get(vmId) ?? this.#view.trash.get(vmId)?.vm;
  }

  adaptHardware(): string | undefined {
    const { manifest, isAdmin } = this.#request;
    const { hardware } = manifest.config;
    const original = this.#findOriginal();
    if (hardware === undefined || hardware === this.#current?.hardware) return hardware;
    // libvirt acts on the XML as root, and not even an admin may run code on a host.
    const refused = findHostDependencies(hardware);
    const isSafe = refused.length === 0;
    if (isSafe && (isAdmin || hardware === original?.hardware)) return hardware;
    const why = isSafe
      ? "only an admin can restore that of an adopted VM"
      : `that in the backup refers to resources of a host (${refused.slice(0, 5).join(", ")})`;
    this.warnings.add(`the VM gets roost's standard virtual hardware, because ${why}`);
    return undefined;
  }

  /** The caller's permissions do not decide this, because the manifest's author chose the file, and the VM's tenant gets to read it. */
  #mayRead(reference: string, vdc: string): boolean {
    const original = (this.#current ?? this.#view.vms.get(this.#request.backup.vmId))?.definition;
    const used = original !== undefined && getVdcName(original) === vdc ? listSources(original) : [];
    return (
      used.some((one) => one.reference === reference && (one.kind === "boot" || one.kind === "in-place")) ||
      !isPrivateFile(this.#request.wholeView, reference, vdc)
    );
  }

  #mayKeepDisk(disk: DiskDefinition, vdc: string): boolean {
    if (isOwnDisk(disk) || this.#mayRead(disk.source ?? "", vdc)) return true;
    const what = `disk ${disk.target} (${disk.source}) is not available to vdc ${vdc}`;
    if (!this.#request.skipMissing) throw denied("source-not-granted", what, "restore the VM without it by passing `--skip-missing`");
    this.warnings.add(`${what}, and was left out`);
    return false;
  }

  /** The index decides who may see a backup, so it also decides the vdc. */
  #chooseVdc(): string {
    const { vdc } = this.#request.backup;
    if (this.#current !== undefined) return getVdcName(this.#current.definition);
    const exists = this.#request.wholeView.vdcs.has(vdc);
    if (vdc === DEFAULT_VDC || (exists && !(this.#isOfEarlierVdc ??= isOfEarlierVdc(this.#request.wholeView, this.#request.backup))))
      return vdc;
    const why = exists ? `the backup is of an earlier vdc named ${vdc}` : `vdc ${vdc} does not exist`;
    this.warnings.add(`${why}, so the VM is in vdc ${DEFAULT_VDC}`);
    return DEFAULT_VDC;
  }

  #mapPool(name: string): string {
    const { poolMap } = this.#request;
    if (Object.hasOwn(poolMap, name)) return poolMap[name] ?? name;
    if (this.#view.poolIdByName.has(name)) return name;
    const pool = this.#request.pool ?? preferredPool(this.#view, this.#chooseVdc());
    if (pool === null) {
      const hint = `choose another one with \`--pool\` or \`--map-pool ${name}=POOL\``;
      throw precondition("pool-missing", `pool ${name} does not exist`, hint);
    }
    this.warnings.add(`pool ${name} does not exist, so the VM uses pool ${pool}`);
    return pool;
  }

  #mapFile(reference: string): string {
    const [pool = "", ...path] = reference.split("/");
    const mapped = [this.#mapPool(pool), ...path].join("/");
    if (mapped !== reference || this.#request.backup.foreign === true)
      this.warnings.add(`${mapped} is not part of the backup; the VM cannot start without that file`);
    return mapped;
  }

  #isKnown(reference: string | null): boolean {
    return [...this.#view.volumes.values()].some(
      (row) => row.vmId === null && volumeReference(row) === reference && isKnownToExist(this.#view, row),
    );
  }

  #adaptDisks(originals: readonly DiskDefinition[]): DiskDefinition[] {
    const keep = (kept: DiskDefinition): DiskDefinition => {
      const { volumeId: _, save: _save, ...disk } = kept;
      const { manifest, backup, vmId } = this.#request;
      const why = this.#wasTakenOver(kept) ? "not part of the backup" : "left out of backups";
      const isDisplacing = manifest.disks.some(
        ({ target, volumeId }) => target === disk.target && volumeId !== getBackupVolumeId(vmId, kept),
      );
      const command = `roost restore --backup ${backup.id} --disk ${disk.target} --name NAME`;
      const other = isDisplacing ? `; the backup has another disk as ${disk.target}, which \`${command}\` restores as a volume` : "";
      this.warnings.add(`${disk.target} is ${why}, and keeps its current data${other}`);
      return disk;
    };
    const adapted = originals.flatMap((disk) => {
      const kept = this.keptDisks.find(({ target }) => target === disk.target);
      const stored = this.#request.manifest.disks.find(({ target }) => target === disk.target);
      if (kept !== undefined) this.#rejectDisplaced(kept, stored?.volumeId);
      if (kept !== undefined) return keep(kept);
      return stored !== undefined && this.isKept(stored) ? [] : (this.#adaptDisk(disk) ?? []);
    });
    return [...adapted, ...this.keptDisks.filter((disk) => originals.every(({ target }) => target !== disk.target)).map(keep)];
  }

  /** A host block device has no pool, and that of a SAN's LUNs cannot create volumes. */
  #choosePool(disk: DiskDefinition, current: DiskDefinition | undefined): string {
    const canHold = ({ pool, source, clone }: DiskDefinition): boolean => pool !== "" && (clone || !isForeignSource(this.#view, source));
    const pool = this.#request.pool ?? (current !== undefined && canHold(current) ? current.pool : undefined);
    if (pool !== undefined || canHold(disk)) return pool ?? this.#mapPool(disk.pool);
    const beside = (this.#current?.definition ?? this.#request.manifest.config.definition).disks.find(isOwnDisk);
    const fallback =
      this.#request.poolMap[disk.pool] ?? (beside && this.#mapPool(beside.pool)) ?? preferredPool(this.#view, this.#chooseVdc());
    if (fallback === null) throw precondition("pool-missing", `there is no pool for disk ${disk.target}`, "choose one with `--pool`");
    return fallback;
  }

  #adaptDisk(original: DiskDefinition): DiskDefinition | null {
    // The author of a manifest must not choose a file to overwrite.
    const { volumeId: _, save: _save, shareable, ...disk } = original;
    const { manifest, skipMissing } = this.#request;
    const { target, source } = disk;
    const current = this.#current?.definition.disks.find((one) => one.target === target);
    const stored = manifest.disks.find((one) => one.target === target);
    if (stored !== undefined) {
      // The source is kept where it makes sense, so that the VM still matches its manifest in `roost apply`.
      const keepsSource = disk.clone && source !== null && (current?.source === source || this.#isKnown(source));
      const data = keepsSource ? {} : { source: null, sizeBytes: Math.ceil(stored.sizeBytes / 512) * 512 };
      if (current !== undefined && isOmittedDisk(current))
        this.warnings.add(`${target} becomes a disk of the VM's own, and ${current.source} stays as it is`);
      return { ...disk, ...data, clone: true, pool: this.#choosePool(disk, current) };
    }
    if (disk.type === "swap") return { ...disk, pool: this.#choosePool(disk, current) };
    if (this.#wasLeftOut(disk)) {
      const isBlank = disk.sizeBytes !== null && !disk.readonly;
      this.warnings.add(`${target} was left out of the backup, so the VM gets ${isBlank ? "an empty disk in its place" : "no such disk"}`);
      return isBlank ? { ...disk, source: null, pool: this.#choosePool(disk, current) } : null;
    }
    const isUnchanged = !isOwnDisk(disk) && current?.source === source && !current.clone && !isLeftOutOfBackups(current);
    if (isUnchanged && (current.readonly || this.#canKeep(current))) {
      if (!current.readonly) this.warnings.add(`${target} (${source}) is not part of the backup, and keeps its current data`);
      return current;
    }
    if (!isOwnDisk(disk) && disk.readonly && !isHostDisk(disk)) {
      if (this.#isKnown(source)) return { ...disk, pool: source?.split("/")[0] ?? "" };
      if (disk.device === "disk") return { ...disk, source: this.#mapFile(source ?? ""), pool: "" };
      this.warnings.add(`${source} does not exist, so CD-ROM drive ${target} was removed`);
      return null;
    }
    const what = `disk ${target}${isOwnDisk(disk) ? "" : ` (${source}, ${shareable === true ? "shared" : "used in place"})`}`;
    if (!skipMissing) {
      const hint = "restore the VM without it by passing `--skip-missing`";
      throw precondition("not-in-backup", `backup ${manifest.id} does not contain ${what}`, hint);
    }
    this.warnings.add(`${what} is not part of the backup, and was left out`);
    return null;
  }

  #adaptNic(original: NicDefinition): NicDefinition | null {
    const view = this.#request.wholeView;
    const { vmId } = this.#request;
    const { ip, network: _network, bridge: _bridge, vlan: _vlan, trunks: _trunks, target, ...rest } = original;
    const place = this.#placeNic(original);
    if (place === null) return null;
    const network = findNetworkByName(view, place.network ?? "");
    const isMacTaken =
      this.#request.isSecondMachine === true ||
      [...view.leases.values()].some(({ mac, holder }) => holder !== undefined && mac === original.mac) ||
      this.#isUsedElsewhere(({ nics }) => nics.some(({ mac }) => mac === original.mac));
    const keepsTarget =
      target !== undefined && network === null && !this.#isUsedElsewhere(({ nics }) => nics.some((nic) => nic.target === target));
    const isIpFree =
      network !== null && ip !== undefined && checkLeasable(network, ip) === null && (view.leases.get(ip)?.vmId ?? vmId) === vmId;
    if (isMacTaken) this.warnings.add(`${original.mac} is in use, so the NIC gets new addresses`);
    else if (ip !== undefined && !isIpFree) this.warnings.add(`${ip} is not available, so the NIC gets a new address`);
    if (place.network !== undefined && hasVlans(original))
      this.warnings.add(`${original.mac} is in network ${place.network}, so it loses ${formatNicVlans(original)}`);
    return {
      ...rest,
      ...place,
      ...(place.network === undefined && pickVlans(original)),
      mac: isMacTaken ? "" : original.mac,
      ...(isIpFree && !isMacTaken && { ip }),
      ...(keepsTarget && { target }),
    };
  }

  /** Null removes the NIC. */
  #placeNic({ network, bridge }: NicDefinition): Pick<NicDefinition, "network" | "bridge"> | null {
    const { networkMap } = this.#request;
    const name = network ?? bridge;
    const mapped = Object.hasOwn(networkMap, name) ? networkMap[name] : undefined;
    if (mapped === "none") return null;
    if (mapped?.startsWith(BRIDGE_PREFIX) === true) return { bridge: mapped.slice(BRIDGE_PREFIX.length) };
    if (mapped !== undefined && !this.#view.networkIdByName.has(mapped))
      throw invalid("network_map", `network ${JSON.stringify(mapped)} not found`, "list networks with `roost network list`");
    if (mapped !== undefined) return { network: mapped, bridge: "" };
    // Another vdc may have taken the name.
    const found = findNetworkByName(this.#view, network ?? "");
    if (network !== undefined && found !== null && canUseNetwork(found, this.#chooseVdc())) return { network, bridge: "" };
    const hasBridge = [...this.#view.nodes.values()].some(({ state, info }) => state !== "removed" && info?.bridges.includes(bridge));
    if (network === undefined && hasBridge && !this.#hasLeftBridge(bridge)) return { bridge };
    const fallback = findDefaultNetwork(this.#view, this.#chooseVdc());
    const outcome = fallback === null ? "its NIC was removed" : `its NIC is in network ${fallback}`;
    const lack = network === undefined && hasBridge ? "was for the VM's former vdc" : "does not exist";
    const why = found === null ? lack : "belongs to another vdc";
    this.warnings.add(`${network === undefined ? "bridge" : "network"} ${name} ${why}, so ${outcome}`);
    return fallback === null ? null : { network: fallback, bridge: "" };
  }

  /** Only an admin can put a VM on a host bridge, and did so for the vdc that it was in then. */
  #hasLeftBridge(bridge: string): boolean {
    const { backup, manifest } = this.#request;
    const original = this.#findOriginal();
    const then = getVdcName(manifest.config.definition);
    const hasMoved = backup.foreign !== true && backup.vdc !== then && backup.vdc !== nameDeletedVdc(then);
    return hasMoved && original?.definition.nics.some((nic) => nic.bridge === bridge) !== true;
  }
}
