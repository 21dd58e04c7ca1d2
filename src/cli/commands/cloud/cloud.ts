/** roost cloud discover, adopt, terminate-strays and abandon. The standard verbs come from src/cli/resource.ts. */
import { formatCount, formatList } from "../../../base/text/words.ts";
import { formatBytes, formatMib } from "../../../base/units.ts";
import type { Cloud__Output, DiscoverCloudResponse__Output } from "../../../gen/roost/v1/cloud.ts";
import { ABANDON_WARNING, TERMINATE_WARNING } from "../../../model/cloud/format.ts";
import type { ResourceKind } from "../../../model/resource.ts";
import type { RoostCommand } from "../../command.ts";
import { confirm, YES } from "../../input/confirm.ts";
import type { Io } from "../../io.ts";
import { formatTable } from "../../output/format.ts";
import { getResource } from "../../resource.ts";

export function addCloudVerbs(group: RoostCommand, io: Io, kind: ResourceKind): void {
  group
    .command("discover <cloud>")
    .description("List the hosts, datastores and VMs of a vSphere cloud")
    .sessionAction(async (session, name: string) => {
      const inventory = await session.call("CloudService", "DiscoverCloud", { name });
      await session.printResult("DiscoverCloudResponse", inventory, formatInventory(inventory));
      if (session.isStructured || inventory.vms.length === 0) return;
      io.err(
        `\nManage VMs in place with \`roost cloud adopt ${name} VM...\`, or copy them with \`roost vm import --source ${name} VM...\`.\n`,
      );
    });
  group
    .command("adopt <cloud> [vm...]")
    .summary("Manage existing VMs of a vSphere cloud")
    .description(
      "Manage existing VMs of a vSphere cloud. They stay there unchanged, and get deletion protection. See `roost docs vsphere`.",
    )
    .option("--all", "Adopt every VM that is not a template")
    .option("--name <name>", "Name for the VM (default: derived from its name in vSphere)")
    .option("--vdc <vdc>", "Vdc that owns the VMs")
    .sessionAction(async (session, name: string, vms: string[], options: { all?: boolean; name?: string; vdc?: string }) => {
      const { all = false, name: vmName = "", vdc = "" } = options;
      const response = await session.call("CloudService", "AdoptInstances", { name, vms, all, vmName, vdc });
      const text = response.vms.map((vm) => `${vm}: adopted\n`).join("") || `Cloud ${name} has no VMs left to adopt.\n`;
      await session.printResult("AdoptInstancesResponse", response, text);
    });
  group
    .command("terminate-strays <cloud> [instance...]")
    .summary("Terminate instances that belong to no VM")
    .description("Terminate instances that have this cluster's tag but belong to no VM. By default, all of them.")
    .option(...YES)
    .sessionAction(async (session, text: string, given: string[], { yes = false }: { yes?: boolean }) => {
      const { name, strays } = (await getResource(session, kind, text)) as Cloud__Output;
      const instances = given.length > 0 ? given : strays;
      if (instances.length === 0) return io.err(`Cloud ${name} has no stray instances.\n`);
      await confirm(io, [`Strays: ${formatList(instances)}. ${TERMINATE_WARNING}`], "Terminate?", yes);
      await session.call("CloudService", "TerminateStrays", { name, instances });
      io.out(`${name}: terminating ${formatCount(instances.length, "instance")}\n`);
    });
  group
    .command("abandon <cloud> [vm...]")
    .summary("Confirm that instances are gone, or forget adopted VMs")
    .description(
      "Confirm that the instances of VMs are gone, if the cloud cannot. An adopted VM is only forgotten. By default, this applies to all VMs in the cloud.",
    )
    .option(...YES)
    .sessionAction(async (session, text: string, given: string[], { yes = false }: { yes?: boolean }) => {
      const { name, vms: all } = (await getResource(session, kind, text)) as Cloud__Output;
      const vms = given.length > 0 ? given : all;
      if (vms.length === 0) return io.err(`Cloud ${name} has no VMs.\n`);
      await confirm(io, [`VMs: ${formatList(vms)}. ${ABANDON_WARNING}`], "Abandon their instances?", yes);
      await session.call("CloudService", "AbandonInstances", { name, vms });
      io.out(`${name}: abandoned ${formatCount(vms.length, "instance")}\n`);
    });
}

function formatInventory({ product, hosts, datastores, vms }: DiscoverCloudResponse__Output): string {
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
      ["VM", "ID", "STATE", "MANAGED AS", "HOST", "CPUS", "MEMORY", "USED", "OS"],
      vms.map((vm) => [
        vm.name,
        vm.id,
        vm.state,
        vm.managedAs,
        vm.host,
        String(vm.cpus),
        formatMib(vm.memoryMib),
        formatBytes(vm.usedBytes),
        vm.os,
      ]),
      ["CPUS", "MEMORY", "USED"],
    ),
  ].join("\n");
}
