/** Captures the UEFI variables and TPM state that an adopted VM has on its host, in the form of the volumes that any other VM has for them. */
import { tmpdir } from "node:os";
import { join } from "node:path";
import { precondition } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import { readFile, resolveLinks, writeFile } from "../../base/files/no-follow.ts";
import { createTempDir } from "../../base/files/runtime-dirs.ts";
import { findHostState } from "../../hypervisor/libvirt/xml/host-state.ts";
import { toStateFile } from "../../hypervisor/process/tpm.ts";
import type { DiskDefinition } from "../../model/vm/vm.ts";
import { toNvramDisks } from "../../model/volume/nvram.ts";
import { type CaptureContext, type Instant, type InstantDisk, interruptedError } from "./context.ts";

/** AArch64's variables are padded to this size. */
const MAX_STATE_BYTES = 64 * 2 ** 20;
/** The offset of the virtual size in a qcow2 header. */
const QCOW2_SIZE_AT = 24;

interface HostFile {
  disk: DiskDefinition;
  /** Null if roost cannot read it. */
  path: string | null;
}

/** Adds the host's files to the disks. If they are the same before and after the disks were captured, they belong to the same instant. */
export async function withHostState(context: CaptureContext, captureDisks: () => Promise<Instant>): Promise<Instant> {
  const files = listHostFiles(context);
  const before = await Promise.all(files.map(readState));
  const instant = await captureDisks();
  for (const [i, file] of files.entries()) {
    const data = await readState(file);
    const what = file.disk.target === "tpm" ? "TPM state" : "UEFI state";
    if (data?.toString("latin1") !== before[i]?.toString("latin1")) throw interruptedError(context.vm, `its ${what} has changed`);
    if (data !== null) instant.disks.push(await toInstantDisk(context, file.disk, data));
    else context.request.step("disk left out", `its ${what} is not included, because ${describeAbsence(file)}`);
  }
  return instant;
}

/** After a restore, the VM has volumes in their place. */
function listHostFiles({ vm, nodeId }: CaptureContext): HostFile[] {
  const { uefi, tpm } = findHostState(vm.hardware, vm.id);
  const { name, firmware, tpm: hasOwnTpm } = vm.definition;
  const files: HostFile[] = [];
  if (uefi !== undefined && firmware === undefined)
    files.push({ disk: { ...toNvramDisks("", uefi)[0]!, format: uefi.format }, path: uefi.path });
  if (tpm !== undefined && hasOwnTpm !== true) files.push({ disk: toNvramDisks("", { tpm: true })[0]!, path: tpm.path });
  // Only the host that has reported these paths may act on them.
  if (files.length === 0 || vm.adoptedFrom === nodeId) return files;
  const hint = `move it back to that node with \`roost vm migrate ${name} --node NODE\`; if that was removed or reinstalled, restore the VM from a backup, or create a new VM from its disks`;
  throw precondition("uses-host-resources", `the UEFI or TPM state of VM ${name} is on the node from which it was adopted`, hint);
}

/** Null if there is none. libvirt would then create it at the next start. */
async function readState({ path }: HostFile): Promise<Buffer | null> {
  if (path === null) return null;
  const data = await resolveLinks(path)
    .then((real) => readFile(real, MAX_STATE_BYTES))
    .catch(ignore("ENOENT", null));
  return data === null || data.length === 0 ? null : data;
}

function describeAbsence({ path }: HostFile): string {
  return path === null ? "roost cannot read that kind" : `${path} does not exist`;
}

async function toInstantDisk({ cleanup }: CaptureContext, disk: DiskDefinition, data: Buffer): Promise<InstantDisk> {
  const path = join(cleanup.use(await createTempDir(join(tmpdir(), "roost-state-"))).path, disk.target);
  const content = disk.target === "tpm" ? toStateFile(data) : data;
  await writeFile(path, content);
  const sizeBytes = disk.format === "qcow2" ? Number(content.readBigUInt64BE(QCOW2_SIZE_AT)) : content.length;
  return { disk, sizeBytes, location: { kind: "file", path, format: disk.format }, bitmap: null };
}
