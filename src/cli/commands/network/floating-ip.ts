/** roost ip attach and detach. The standard verbs come from src/cli/resource.ts. */
import type { FloatingIp__Output } from "../../../gen/roost/v1/nat.ts";
import type { ResourceKind } from "../../../model/resource.ts";
import type { Session } from "../../client/session.ts";
import type { RoostCommand } from "../../command.ts";
import { confirm, YES } from "../../input/confirm.ts";
import type { Io } from "../../io.ts";
import { getResource, save } from "../../resource.ts";

export function addFloatingIpVerbs(group: RoostCommand, io: Io, kind: ResourceKind): void {
  /** @param vm empty to detach it */
  const setVm = async (session: Session, name: string, vm: string, yes: boolean): Promise<void> => {
    const before = (await getResource(session, kind, name)) as FloatingIp__Output;
    const isTaken = before.vm !== "" && before.vm !== vm;
    const losses = isTaken ? [`VM ${before.vm} will lose ${before.ip}, and its connections to the outside will break.`] : [];
    await confirm(io, losses, vm === "" ? "Detach?" : `Attach it to ${vm} instead?`, yes);
    const request = { name: before.id, vm, updateMask: ["vm"], ifRevision: before.revision };
    await save(session, kind, "Update", request, vm === "" ? "detached" : `${before.ip} attached to ${vm}`);
  };
  group
    .command("attach <floating-ip> <vm>")
    .summary("Attach a floating IP to a VM")
    .description(
      "Attach a floating IP from a LAN to a VM. The VM is then reachable at that address, and its outbound traffic comes from it.",
    )
    .option(...YES)
    .sessionAction((session, name: string, vm: string, { yes = false }: { yes?: boolean }) => setVm(session, name, vm, yes));
  group
    .command("detach <floating-ip>")
    .description("Detach a floating IP from its VM, and keep the address")
    .option(...YES)
    .sessionAction((session, name: string, { yes = false }: { yes?: boolean }) => setVm(session, name, "", yes));
}
