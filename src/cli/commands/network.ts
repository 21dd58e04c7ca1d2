/** roost network boot-script and roost lease. The standard verbs of networks come from src/cli/resource.ts. */
import type { Command } from "commander";
import { allPages } from "../../base/pages.ts";
import type { Lease__Output } from "../../gen/roost/v1/network.ts";
import { bootScript } from "../boot-script.ts";
import type { Io } from "../io.ts";
import { type Column, printList } from "../output.ts";
import { withSession } from "../session.ts";

const LEASE_COLUMNS: Column<Lease__Output>[] = [
  { header: "ADDRESS", cell: (row) => row.ip },
  { header: "MAC", cell: (row) => row.mac },
  { header: "NETWORK", cell: (row) => row.network },
  { header: "VM", cell: (row) => row.vm },
];

export function addNetworkVerbs(group: Command, io: Io): void {
  group
    .command("boot-script <network>")
    .description("print a script that configures a guest without cloud-init or DHCP from its MAC address")
    .action((name: string, _options: object, command: Command) =>
      withSession(io, command, async ({ client, consistency, limits }) => {
        const { network } = await client.call("ResourceService", "GetNetwork", { name, consistency }, limits);
        if (network !== null) io.out(bootScript(network));
      }),
    );
}

export function addLeaseCommands(program: Command, io: Io): void {
  program
    .command("lease")
    .description("the addresses of VMs in virtual networks")
    .command("list [network]")
    .alias("ls")
    .description("list the addresses of VMs, in all networks or in one")
    .action((name: string | undefined, _options: object, command: Command) =>
      withSession(io, command, async ({ client, consistency, limits, format, json }) => {
        const leases = await allPages(
          (pageToken) => client.call("NetworkService", "ListLeases", { network: name ?? "", consistency, pageToken }, limits),
          (answer) => answer.leases,
        );
        await printList(io, format, leases, LEASE_COLUMNS, json("Lease"));
      }),
    );
}
