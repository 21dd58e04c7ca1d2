/** roost network boot-script and roost lease. The standard verbs of networks come from src/cli/resource.ts. */
import { fetchAllPages } from "../../../base/pagination.ts";
import type { Lease__Output } from "../../../gen/roost/v1/network.ts";
import type { RoostCommand } from "../../command.ts";
import { bootScript } from "../vm/boot-script.ts";
import type { Io } from "../../io.ts";
import type { Column } from "../../output/format.ts";

const LEASE_COLUMNS: Column<Lease__Output>[] = [
  { header: "ADDRESS", cell: (row) => row.ip },
  { header: "MAC", cell: (row) => row.mac },
  { header: "NETWORK", cell: (row) => row.network },
  { header: "VM", cell: (row) => row.vm },
];

export function addNetworkVerbs(group: RoostCommand, io: Io): void {
  group
    .command("boot-script <network>")
    .summary("Print a network setup script for guests")
    .description("Print a script that derives a guest's network configuration from its MAC address, for guests without cloud-init or DHCP.")
    .sessionAction(async ({ call, consistency }, name: string) => {
      const { network } = await call("ResourceService", "GetNetwork", { name, consistency });
      if (network !== null) io.out(bootScript(network));
    });
}

export function addLeaseCommands(program: RoostCommand): void {
  program
    .command("lease")
    .description("Show the IP addresses assigned to VMs")
    .command("list [network]")
    .alias("ls")
    .description("List leases in all networks, or in one")
    .sessionAction(async ({ call, consistency, printList }, name: string | undefined) => {
      const leases = await fetchAllPages(
        (pageToken) => call("NetworkService", "ListLeases", { network: name ?? "", consistency, pageToken }),
        (answer) => answer.leases,
      );
      await printList("Lease", leases, LEASE_COLUMNS);
    });
}
