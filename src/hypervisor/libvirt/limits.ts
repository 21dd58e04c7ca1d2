/**
 * Applies I/O and bandwidth limits to a running domain. QEMU throttles disks. NICs are policed by nftables, because libvirt's `<bandwidth>` needs
 * three tc modules that minimal kernels lack.
 */
import { existsSync } from "node:fs";
import { mkdir, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { PRIVILEGES } from "../../base/process/privileges.ts";
import { runProgram } from "../../base/process/run.ts";
import type { CpuShare, DomainLimits, DomainRef } from "../driver.ts";
import type { LibvirtDriverContext } from "./context.ts";
import { constants, type NonnullDomain, type TypedParam } from "./rpc/protocol.gen.ts";
import { readDevices } from "./xml/domain.ts";
import { toIoTune } from "./xml/hardware.ts";
import type { LibvirtClient } from "./rpc/client.ts";

const NFT_TIMEOUT_MS = 10_000;
const BYTES_PER_MBIT = 125_000;

export async function setLimits(context: LibvirtDriverContext, dom: NonnullDomain, ref: DomainRef, limits: DomainLimits): Promise<void> {
  const { client, migrationDir } = context;
  const { devices } = readDevices((await client.call("DOMAIN_GET_XML_DESC", { dom, flags: 0 })).xml);
  for (const { target, limits: wanted } of limits.disks) {
    const disk = devices.find(({ kind, name }) => kind === "disk" && name === target);
    const values = toIoTune(wanted);
    if (disk === undefined || values.every(([name, value]) => Number(disk.ioTune?.[name] ?? 0) === value)) continue;
    const params = values.map(([field, value]) => ({ field, value: { type: constants.VIR_TYPED_PARAM_ULLONG, value: BigInt(value) } }));
    await client.call("DOMAIN_SET_BLOCK_IO_TUNE", { dom, disk: target, params, flags: constants.VIR_DOMAIN_AFFECT_LIVE });
  }
  const listRules = (direction: "inboundMbps" | "outboundMbps", match: string): string[] =>
    limits.nics.flatMap(({ mac, limits: wanted }) => {
      const mbps = wanted?.[direction];
      const port = devices.find(({ name }) => name === mac)?.port ?? "";
      // The rule stores the interface's index, so it cannot hit a later interface of the same name.
      return mbps === undefined || port === "" ? [] : `${match} "${port}" limit rate over ${mbps * BYTES_PER_MBIT} bytes/second drop;`;
    });
  const rules = { prerouting: listRules("outboundMbps", "iif"), postrouting: listRules("inboundMbps", "oif") };
  const chains = Object.entries(rules).flatMap(([hook, lines]) =>
    lines.length === 0 ? [] : `chain ${hook} { type filter hook ${hook} priority 100; ${lines.join(" ")} }`,
  );
  if (chains.length === 0) return await clearNicLimits(migrationDir, ref);
  await mkdir(migrationDir, { recursive: true });
  await writeFile(getMarkerPath(migrationDir, ref), "");
  await replaceTable(ref, chains);
}

/** A marker file says that the domain may have a table, so that nft is never run for the others. */
export async function clearNicLimits(dir: string, ref: DomainRef): Promise<void> {
  if (!existsSync(getMarkerPath(dir, ref))) return;
  await replaceTable(ref, []);
  await rm(getMarkerPath(dir, ref), { force: true });
}

async function replaceTable({ vmId, generation }: DomainRef, chains: readonly string[]): Promise<void> {
  const table = `table bridge roost-limits-${vmId}-${generation}`;
  const input = [table, `delete ${table}`, ...(chains.length === 0 ? [] : [`${table} {`, ...chains, "}"]), ""].join("\n");
  await runProgram("nft", ["-f", "-"], { privileges: PRIVILEGES.networkTool, input, timeoutMs: NFT_TIMEOUT_MS });
}

function getMarkerPath(dir: string, { vmId, generation }: DomainRef): string {
  return join(dir, `limits-${vmId}-${generation}`);
}

const PERIOD_US = 100_000;
const NO_QUOTA = -1;

/** The quota limits the whole QEMU process. The weight makes the VM yield to others in the same proportion while the host is busy. */
export async function setCpuShare(client: LibvirtClient, dom: NonnullDomain, limit: CpuShare | null): Promise<void> {
  // libvirt passes the weight to the kernel as it is, and cgroup v1 and v2 have different defaults.
  const defaultWeight = existsSync("/sys/fs/cgroup/cgroup.controllers") ? 100 : 1_024;
  const weight = limit === null ? defaultWeight : Math.max(2, Math.round((defaultWeight * limit.share) / limit.vcpus));
  const quota = limit === null ? NO_QUOTA : Math.round(limit.share * PERIOD_US);
  const params: TypedParam[] = [
    { field: "cpu_shares", value: { type: constants.VIR_TYPED_PARAM_ULLONG, value: BigInt(weight) } },
    { field: "global_period", value: { type: constants.VIR_TYPED_PARAM_ULLONG, value: BigInt(PERIOD_US) } },
    { field: "global_quota", value: { type: constants.VIR_TYPED_PARAM_LLONG, value: BigInt(quota) } },
  ];
  await client.call("DOMAIN_SET_SCHEDULER_PARAMETERS_FLAGS", { dom, params, flags: 0 });
}
