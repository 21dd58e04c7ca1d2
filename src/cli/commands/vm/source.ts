/** roost source discover, start and stop. The standard verbs come from src/cli/resource.ts. */
import { formatBytes, formatMib } from "../../../base/units.ts";
import type { InspectSourceResponse__Output, SetSourcePowerRequest__Output } from "../../../gen/roost/v1/source.ts";
import { POWER_OFF_WARNING } from "../../../model/resources/source.ts";
import type { Session } from "../../client/session.ts";
import type { RoostCommand } from "../../command.ts";
import { confirm, YES } from "../../input/confirm.ts";
import type { Io } from "../../io.ts";
import { formatTable } from "../../output/format.ts";

export function addSourceVerbs(group: RoostCommand, io: Io): void {
  group
    .command("discover <source>")
    .description("List the hosts, datastores and VMs of a source")
    .sessionAction(async (session, name: string) => {
      const inventory = await session.call("SourceService", "InspectSource", { name });
      await session.printResult("InspectSourceResponse", inventory, formatInventory(inventory));
      if (!session.isStructured && inventory.vms.length > 0) io.err(`\nImport VMs with \`roost vm import --source ${name} VM...\`.\n`);
    });
  group
    .command("start <source> <vm...>")
    .description("Power on VMs of a source")
    .sessionAction((session, name: string, vms: string[]) => setPower(session, name, vms, "on"));
  group
    .command("stop <source> <vm...>")
    .description("Shut down VMs of a source through VMware Tools")
    .option("--force", "Power them off without a guest shutdown")
    .option(...YES)
    .sessionAction(async (session, name: string, vms: string[], { force = false, yes = false }: { force?: boolean; yes?: boolean }) => {
      if (force) await confirm(io, [POWER_OFF_WARNING], `Power off ${vms.join(", ")}?`, yes);
      await setPower(session, name, vms, force ? "off" : "shutdown");
    });
}

async function setPower({ call, io }: Session, name: string, vms: string[], power: SetSourcePowerRequest__Output["power"]): Promise<void> {
  for (const vm of vms) {
    await call("SourceService", "SetSourcePower", { name, vm, power });
    io.out(`${vm}: ${power === "shutdown" ? "shutting down" : `powered ${power}`}\n`);
  }
}

function formatInventory({ product, hosts, datastores, vms }: InspectSourceResponse__Output): string {
  return [
    `${product}\n`,
    formatTable(
      ["HOST", "STATE", "CPUS", "MEMORY"],
      hosts.map(({ name, state, cpus, memoryBytes }) => [name, state, String(cpus), formatBytes(memoryBytes)]),
      ["CPUS", "MEMORY"],
    ),
    formatTable(
      ["DATASTORE", "TYPE", "SIZE", "FREE"],
      datastores.map(({ name, type, capacityBytes, freeBytes }) => [name, type, formatBytes(capacityBytes), formatBytes(freeBytes)]),
      ["SIZE", "FREE"],
    ),
    formatTable(
      ["VM", "ID", "STATE", "HOST", "CPUS", "MEMORY", "USED", "OS"],
      vms.map((vm) => [vm.name, vm.id, vm.state, vm.host, String(vm.cpus), formatMib(vm.memoryMib), formatBytes(vm.usedBytes), vm.os]),
      ["CPUS", "MEMORY", "USED"],
    ),
  ].join("\n");
}
