/** Reads what tells this host from the others (src/model/node/host-identity.ts), and how it is linked to them. */
import { hash } from "node:crypto";
import { readFile, stat } from "node:fs/promises";
import { hostname, networkInterfaces } from "node:os";
import { ANY_ERRNO, ignore } from "../../base/failures.ts";
import { formatIp, parseIp } from "../../model/network/ipv4.ts";
import type { HostIdentity } from "../../model/node/host-identity.ts";
import type { NodeInfo } from "../../model/node/node.ts";

const FILES = { "machine-id": "/etc/machine-id", initiator: "/etc/iscsi/initiatorname.iscsi", nqn: "/etc/nvme/hostnqn" } as const;

const digest = (text: string): string => hash("sha256", `roost ${text}`).slice(0, 16);
const read = async (path: string): Promise<string> => (await readFile(path, "utf8").catch(ignore(ANY_ERRNO, ""))).trim();

/** @param hostUuid as the hypervisor has it */
export async function readIdentities(hostUuid: string | undefined): Promise<HostIdentity[]> {
  const kernel = await read("/proc/sys/kernel/random/boot_id");
  const describe = async (kind: HostIdentity["kind"], value: string, path: string): Promise<HostIdentity[]> => {
    const file = value === "" ? undefined : await stat(path).catch(ignore(ANY_ERRNO));
    return file === undefined ? [] : [{ kind, digest: digest(value), origin: digest(`${kernel} ${file.dev} ${file.ino}`) }];
  };
  const ofFiles = Object.entries(FILES).map(async ([kind, path]) => {
    // Debian's open-iscsi has `GenerateName=yes` until its first start.
    const lines = (await read(path)).split("\n").filter((line) => !/^(?:#|GenerateName|\s*$)/.test(line));
    return await describe(kind as keyof typeof FILES, lines.join(), path);
  });
  const found = await Promise.all([...ofFiles, describe("hostname", hostname(), "/proc/self/ns/uts")]);
  return [...(hostUuid === undefined ? [] : [{ kind: "uuid", digest: digest(hostUuid) } as const]), ...found.flat()];
}

/** The subnet and MTU of the interface that has this IPv4 address. */
export async function readLink(ip: string): Promise<NodeInfo["link"]> {
  for (const [name, addresses = []] of Object.entries(networkInterfaces())) {
    const found = addresses.find(({ address, family, internal }) => address === ip && family === "IPv4" && !internal);
    const mtu = found === undefined ? 0 : Number(await read(`/sys/class/net/${name}/mtu`));
    if (found !== undefined && mtu > 0)
      return { subnet: `${formatIp((parseIp(ip)! & parseIp(found.netmask)!) >>> 0)}/${found.cidr?.split("/")[1]}`, mtu };
  }
  return undefined;
}
