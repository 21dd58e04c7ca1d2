/** roost onevm, onehost and onevnet: OpenNebula's classic commands (docs/how-to/other-clients.md#opennebula). Their actions load on demand. */
import { WAIT } from "../../client/follow-task.ts";
import type { Session } from "../../client/session.ts";
import type { RoostCommand } from "../../command.ts";
import { YES } from "../../input/confirm.ts";
import type * as Actions from "./actions.ts";

function load(name: keyof typeof Actions): (session: Session, ...args: unknown[]) => Promise<void> {
  return async (...args) => await Reflect.apply((await import("./actions.ts"))[name], undefined, args);
}

export function addOpenNebulaCommands(program: RoostCommand): void {
  const vm = program.command("onevm").description("Manage VMs with OpenNebula's commands. See `roost docs opennebula`.");
  vm.command("create <file>")
    .description("Create a VM from a template file")
    .option("--hold", "Keep the VM pending until you deploy it")
    .option(...WAIT)
    .sessionAction(load("createVm"));
  vm.command("list").description("List VMs with their numeric IDs").sessionAction(load("listVms"));
  vm.command("show <vm>").description("Show the details of a VM").sessionAction(load("showVm"));
  vm.command("deploy <vm> <host>")
    .description("Start a VM on a host")
    .option(...WAIT)
    .sessionAction(load("deployVm"));
  vm.command("migrate <vm> <host>")
    .alias("livemigrate")
    .description("Migrate a VM to another host")
    .option("--live", "Fail if the VM is not running")
    .option(...WAIT)
    .sessionAction(load("migrateVm"));
  vm.command("shutdown <vm...>")
    .alias("terminate")
    .description("Shut down VMs, run SAVE, and delete them")
    .option("--hard", "Cut the power instead of asking the guest")
    .option(...YES)
    .option(...WAIT)
    .sessionAction(load("shutdownVms"));
  vm.command("delete <vm...>")
    .description("Delete VMs immediately, without running SAVE")
    .option(...YES)
    .option(...WAIT)
    .sessionAction(load("deleteVms"));

  const host = program.command("onehost").description("Manage nodes with OpenNebula's commands. See `roost docs opennebula`.");
  host.command("create <name>").description("Print the command that joins a host to the cluster").sessionAction(load("createHost"));
  host.command("list").description("List hosts with their numeric IDs").sessionAction(load("listHosts"));
  host.command("disable <host...>").description("Stop scheduling new VMs on hosts").sessionAction(load("disableHosts"));
  host.command("enable <host...>").description("Resume scheduling VMs on hosts").sessionAction(load("enableHosts"));

  const network = program.command("onevnet").description("Manage networks with OpenNebula's commands. See `roost docs opennebula`.");
  network.command("create <file>").description("Create a network from a template file").sessionAction(load("createNetwork"));
  network.command("list").description("List networks with their numeric IDs").sessionAction(load("listNetworks"));
  network
    .command("delete <network...>")
    .description("Delete networks")
    .option(...YES)
    .sessionAction(load("deleteNetworks"));
}
