/** Operations on the files that definitions name (named-files.ts). simulated/file-uses.ts judges what comes of them. */
import { findPoolByName, hasFiles } from "../../src/model/pool/pool.ts";
import { isInternalVolume, volumeReference } from "../../src/model/volume/volume.ts";
import { isTenant } from "./invariants.ts";
import { isNamedFile, NAMES } from "./named-files.ts";
import type { Picker } from "./picker.ts";
import { WAIT } from "./script.ts";
import { HOME } from "./testbed.ts";

type Generate = (pick: Picker) => string | string[];

/** The steps that put a file there, if it needs any. */
interface PickedFile {
  reference: string;
  format: string;
  steps: string[];
}

const writeSource = (pick: Picker): string => `place-file n1 home ${pick.newName("label")}.raw ${pick.newName("label")}`;
const getSourcePath = (pick: Picker): string => `${HOME}/${pick.newName("label")}.raw`;

function importFile(pick: Picker): string[] {
  const reference = `${pick.pool()}/${pick.oneOf(...NAMES.imported)}`;
  return [writeSource(pick), `volume import ${reference} ${getSourcePath(pick)} --node ${pick.node()} ${pick.maybe(WAIT, 80)}`];
}

function importImage(pick: Picker): string[] {
  const name = pick.oneOf(...NAMES.images);
  if (pick.chance(20)) return [`image import ${name} --from-vm ${pick.vm("stopped")} --pool ${pick.pool()} ${pick.maybe("--for-all", 30)}`];
  return [writeSource(pick), `image import ${name} ${getSourcePath(pick)} --pool ${pick.pool()} ${pick.maybe(WAIT, 80)}`];
}

/** A CD or kernel is the same on every node. A disk is on one node, and another node may have a different one with its name. */
function placeFile(pick: Picker, name: string, node: string): PickedFile {
  const pool = pick.pool();
  pick.require(hasFiles(findPoolByName(pick.view, pool)));
  const isDisk = name.endsWith(".raw");
  const label = isDisk ? pick.newName("label") : "label0";
  return { reference: `${pool}/${name}`, format: "raw", steps: [`place-file ${isDisk ? node : "all"} ${pool} ${name} ${label}`] };
}

/** Any file, whoever owns it and whatever it is being used for. */
function pickFile(pick: Picker, node: string): PickedFile {
  const volumes = [...pick.view.volumes.values()].filter((volume) => !isInternalVolume(volume));
  const named = volumes.filter(({ file, name }) => isNamedFile(file) || name?.startsWith("data-") === true);
  if (pick.chance(named.length === 0 ? 80 : 20)) return placeFile(pick, pick.oneOf(...NAMES.placed), node);
  const volume = pick.oneOf(...(pick.chance(85) ? named : volumes));
  // A generated name differs once a script has been shrunk.
  const reference = isNamedFile(volume.file)
    ? volumeReference(volume)
    : `$FILE_${[...pick.view.volumes.keys()].toReversed().indexOf(volume.id)}`;
  return { reference, format: volume.format ?? "raw", steps: [] };
}

function pickSaveTarget(pick: Picker): string {
  return pick.oneOf("yes", "yes", `${pick.pool()}/${pick.oneOf(...NAMES.imported)}`);
}

function pickDisk(pick: Picker, { reference: source, format }: PickedFile): object {
  const inPlace = { source, format, clone: false };
  return pick.oneOf<object>(
    inPlace,
    inPlace,
    { ...inPlace, readonly: true },
    { ...inPlace, shareable: true },
    { ...inPlace, readonly: true, device: "cdrom", bus: "sata" },
    { source, pool: pick.pool(), format: pick.oneOf("raw", "qcow2") },
    { source, pool: pick.pool(), format: "raw", save: pickSaveTarget(pick) },
  );
}

/** What a VM or a service's role has, apart from its name. */
function pickHardware(pick: Picker, node: string): { hardware: object; steps: string[] } {
  const file = pickFile(pick, node);
  const kernel = pick.chance(20) ? (pick.chance(50) ? placeFile(pick, NAMES.kernel, node) : pickFile(pick, node)) : undefined;
  const own = pick.chance(70) ? [{ pool: pick.pool(), size: "2MiB", format: pick.oneOf("raw", "qcow2") }] : [];
  const disks = [...own, pickDisk(pick, file), ...(pick.chance(10) ? [pickDisk(pick, file)] : [])];
  const hardware = { cpus: 1, memory: "128MiB", disks, ...(kernel && { boot: { kernel: kernel.reference } }) };
  return { hardware, steps: [...file.steps, ...(kernel?.steps ?? [])] };
}

function createVm(pick: Picker): string[] {
  const name = pick.newVmName();
  const node = pick.node();
  const { hardware, steps } = pickHardware(pick, node);
  const definition = { name, ...(isTenant(pick.user) && { vdc: pick.user }), ...hardware };
  const placement = isTenant(pick.user) ? "" : pick.maybe(`--node ${node}`);
  const create = `vm create -f ${HOME}/${name}.json ${pick.chance(30) ? "--stopped" : placement}`;
  return [...steps, `write ${HOME}/${name}.json '${JSON.stringify(definition)}'`, create];
}

function applyService(pick: Picker): string[] {
  pick.require(pick.view.services.size === 0);
  const name = pick.newVmName().replace("vm", "svc");
  const { hardware, steps } = pickHardware(pick, pick.node());
  const spec = { name, ...(isTenant(pick.user) && { vdc: pick.user }), roles: { web: { vm: hardware, min: 1, max: 2 } } };
  return [...steps, `write ${HOME}/${name}.json '${JSON.stringify(spec)}'`, `service apply -f ${HOME}/${name}.json`];
}

function changeCd(pick: Picker): string[] {
  if (pick.chance(25)) return [`vm set ${pick.vm()} --cdrom none`];
  const { reference, steps } = pick.chance(30) ? placeFile(pick, NAMES.cd, "all") : pickFile(pick, pick.node());
  return [...steps, `vm set ${pick.vm()} --cdrom ${reference}`];
}

function deleteFile(pick: Picker): string {
  const volume = pick.oneOf(...[...pick.view.volumes.values()].filter(({ file }) => isNamedFile(file)));
  return volume.image === undefined
    ? `volume delete ${volumeReference(volume)} ${pick.maybe("--now", 70)}`
    : `image delete ${volume.image}`;
}

/** The VM is saved with the file, and gives it up. Whatever happens to the file then, a rollback or restore asks for it again. */
function giveUpFile(pick: Picker): string[] {
  const { name, disks } = pick.vmRow(({ definition }) => definition.disks.some(({ source }) => source !== null)).definition;
  const { target } = pick.oneOf(...disks.filter(({ source }) => source !== null));
  const save = pick.chance(70) ? `snapshot create ${name} ${pick.newName("snap")}` : `backup create ${name} --store store`;
  return [`vm stop ${name} --force ${WAIT}`, `${save} ${WAIT}`, `vm set ${name} --remove-disk ${target} ${WAIT}`];
}

/** Until its first start, a VM's disks can be given another pool. */
function replanDisk(pick: Picker): string[] {
  const name = pick.newVmName();
  const path = `${HOME}/${name}.json`;
  const write = (): string =>
    `write ${path} '${JSON.stringify({ name, cpus: 1, memory: "128MiB", disks: [{ pool: pick.pool(), size: "4M" }] })}'`;
  return [write(), `vm create -f ${path} --stopped`, write(), `apply -f ${path}`, `vm start ${name}`];
}

function useVolume(pick: Picker): string {
  const name = pick.oneOf(...NAMES.volumes);
  return pick.oneOf(
    () => `volume create ${name} --size 2M --format raw --pool ${pick.oneOf("shared", `fast --node ${pick.node()}`)}`,
    () => `volume attach ${name} ${pick.vm()}`,
    () => `volume detach ${name}`,
    () => `volume delete ${name} ${pick.maybe("--now")}`,
    () => `volume set ${pick.volume()} --name ${name}`,
  )();
}

/** With their weights. */
export const FILE_OPERATIONS: readonly (readonly [Generate, number])[] = [
  [createVm, 30],
  [importFile, 10],
  [importImage, 8],
  [deleteFile, 10],
  [changeCd, 8],
  [giveUpFile, 6],
  [replanDisk, 3],
  [useVolume, 8],
  [applyService, 2],
  [(pick) => `vm create ${pick.newVmName()} --memory 128M --pool ${pick.pool()} --image ${pick.oneOf(...NAMES.images)} --stopped`, 3],
  [(pick) => ((vm, target) => `vm set ${vm} --save ${target}=${pickSaveTarget(pick)}`)(...pick.vmDisk()), 4],
  [(pick) => `vm rename ${pick.vm()} ${pick.oneOf(...NAMES.vms)}`, 6],
  [(pick) => `restore ${pick.oneOf(...NAMES.vms)} --force`, 3],
  [(pick) => ((vm, target) => `vm set ${vm} --set-disk ${target},backup=${pick.oneOf("false", "true", "none")}`)(...pick.vmDisk()), 6],
  [(pick) => `backup create ${pick.vm()} --store store`, 8],
  [(pick) => `restore ${pick.backup().vmName} --force`, 6],
  // Otherwise the first few VMs would take all the places.
  [(pick) => `vm delete ${pick.vm()} ${pick.maybe("--now")}`, 10],
];
