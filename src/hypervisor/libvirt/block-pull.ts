/** Disks that read their missing blocks from an NBD export, and the block job that copies them in. */
import { mkdir } from "node:fs/promises";
import { join } from "node:path";
import { unavailable } from "../../base/errors.ts";
import type { DomainRef, ExportSocket, PullStatus } from "../driver.ts";
import type { LibvirtDriverContext } from "./context.ts";
import { domainName } from "./domain-mark.ts";
import { qemuOwner } from "./file-ownership.ts";
import type { NonnullDomain } from "./rpc/protocol.gen.ts";
import { childElements, diskTarget, findChild, getAttributes, parseDomain, tagName } from "./xml/elements.ts";
import { endCurrentBackup } from "./backups.ts";
import { runQmp } from "./qmp.ts";

const FLUSH_TIMEOUT_MS = 120_000;

type Calls = Pick<LibvirtDriverContext, "client">;

export async function findExportSocket(
  { client, inventory, migrationDir }: LibvirtDriverContext,
  domain: DomainRef & { name: string },
  target: string,
): Promise<ExportSocket> {
  // A running domain keeps its name when its VM is renamed.
  const name = (await inventory.find(domain))?.name ?? domainName(domain, domain.name);
  await mkdir(migrationDir, { recursive: true, mode: 0o711 });
  // libvirt's AppArmor profile has no rule for NBD disks, but lets the domain's QEMU use a socket with this name (virt-aa-helper.c).
  return { path: join(migrationDir, `${target}.tunnelmigrate.dest.${name}`), owner: await qemuOwner(client) };
}

export async function startPull(context: LibvirtDriverContext, dom: NonnullDomain, target: string): Promise<void> {
  await endCurrentBackup(context, dom);
  await context.client.call("DOMAIN_BLOCK_PULL", { dom, path: target, bandwidth: 0n, flags: 0 });
}

export async function getPull({ client }: Calls, dom: NonnullDomain, target: string): Promise<PullStatus> {
  if ((await readDisk(client, dom, target)) === null) return { state: "closed" };
  const job = await client.call("DOMAIN_GET_BLOCK_JOB_INFO", { dom, path: target, flags: 0 });
  if (job.found === 1) return { state: "running", doneBytes: Number(job.cur), totalBytes: Number(job.end) };
  // Read it again: libvirt drops the backing and the finished job together.
  const disk = await readDisk(client, dom, target);
  if (disk === null || disk.hasBacking) return { state: disk === null ? "closed" : "idle" };
  await flush(client, dom, disk.node);
  return { state: "done" };
}

async function readDisk(
  client: Calls["client"],
  dom: NonnullDomain,
  target: string,
): Promise<{ node: string; hasBacking: boolean } | null> {
  const { xml } = await client.call("DOMAIN_GET_XML_DESC", { dom, flags: 0 });
  const disk = childElements(findChild(parseDomain(xml), "devices")).find((one) => tagName(one) === "disk" && diskTarget(one) === target);
  if (disk === undefined) return null;
  const index = getAttributes(findChild(disk, "source"))["@_index"] ?? "";
  return { node: `libvirt-${index}-format`, hasBacking: childElements(findChild(disk, "backingStore")).length > 0 };
}

/**
 * A pull leaves the qcow2 tables of the new blocks in QEMU's memory until the guest flushes. If QEMU were killed first, those blocks would read as
 * zeros. Neither libvirt nor QMP has a command for this. qemu-io's `flush` reports no error, but `reopen` flushes too, and does.
 */
async function flush(client: Calls["client"], dom: NonnullDomain, node: string): Promise<void> {
  const args = { "command-line": `qemu-io ${node} reopen` };
  const output = await runQmp({ client }, dom, "human-monitor-command", args, { timeoutMs: FLUSH_TIMEOUT_MS });
  if (output !== "") throw unavailable("hypervisor-failed", `failed to flush the restored disk: ${String(output)}`);
}
