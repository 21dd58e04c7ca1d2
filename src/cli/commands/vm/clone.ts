/** `roost vm clone`. */
import type { RoostCommand } from "../../command.ts";
import { WAIT } from "../../client/follow-task.ts";
import { createVms, type CreateOptions } from "./create.ts";

export function addCloneCommand(vm: RoostCommand): void {
  vm.command("clone <vm> <name>")
    .description("Copy a running or stopped VM. The clone gets its own MAC addresses, IP addresses, hostname and instance ID.")
    .option("--start", "Start the clone once its disks are copied")
    .option("--pool <pool>", "Pool for the clone's disks (default: the pools of the original)")
    .option("--vdc <vdc>", "Virtual datacenter (tenant) that owns the clone (default: that of the original)")
    .option(...WAIT)
    .addHelpText("after", "\nExample:\n  roost vm clone web1 web2 --start --wait")
    .sessionAction((session, source: string, name: string, { start = false, ...options }: CreateOptions & { start?: boolean }) =>
      createVms(session, name, { ...options, fromVm: source, stopped: !start }),
    );
}
