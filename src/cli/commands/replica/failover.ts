/** `roost vm failover`. */
import { formatReplicaAge } from "../../../model/replica/status.ts";
import type { RoostCommand } from "../../command.ts";
import { YES } from "../../input/confirm.ts";
import { getVm } from "../vm/select.ts";
import { followTask, WAIT } from "../../client/follow-task.ts";
import type { Session } from "../../client/session.ts";
import { precondition, RoostError } from "../../../base/errors.ts";
import type { Vm__Output } from "../../../gen/roost/v1/vm.ts";
import { sleep } from "../../../base/async/timeout.ts";
import { ignore } from "../../../base/failures.ts";
import { formatVmState } from "../../../model/vm/lifecycle.ts";
import { Exit, EXIT } from "../../exit.ts";
import { confirmCalls } from "../../client/consent.ts";

interface FailoverOptions {
  acceptLoss?: boolean;
  yes?: boolean;
  wait?: boolean;
}

const POLL_MS = 250;

export function addFailoverCommand(vm: RoostCommand): void {
  vm.command("failover <vm>")
    .description(
      "Switch a VM whose node is down, or whose disks are lost, to its replica now. Writes since the last sync are lost (see `roost docs replicas`).",
    )
    .option("--accept-loss", "Fail over even if the replica is older than the VM's max-loss, or lacks a disk")
    .option(...YES)
    .option(...WAIT)
    .sessionAction(async (session, text: string, { acceptLoss = false, yes = false, wait = false }: FailoverOptions) => {
      const { io } = session;
      const { id, name, node, replica } = await getVm(session, text);
      // Otherwise the server refuses, and says why.
      if (replica !== null && replica.syncedAtMs !== 0 && node === "") {
        const problem = replica.problem === "" ? [] : [`Warning: ${replica.problem}.`];
        const loss = `VM ${name} will lose the last ${formatReplicaAge(replica, io.nowMs())} of writes. Its old disks will be kept in the trash.`;
        await confirmCalls(session, () => [["VmService", "FailOverVm", { vm: id, acceptLoss }]], {
          lines: [loss, ...problem],
          question: "Fail over?",
          yes,
        });
      }
      const { vm: requested } = await session.call("VmService", "FailOverVm", { vm: id, acceptLoss });
      const row = wait ? await waitForFailover(session, id, replica?.node ?? "") : requested;
      if (session.isStructured && row !== null) return await session.print(session.json("Vm")(row));
      if (wait && row !== null)
        return io.out(`${name}: failed over to its replica on ${row.homeNode}, and is ${formatVmState(row.state)}\n`);
      const next = row?.desired === "on" ? `follow it with \`roost vm watch ${name}\`` : `start it with \`roost vm start ${name}\``;
      io.out(`${name}: failing over to its replica on ${replica?.node ?? ""}; ${next}\n`);
    });
}

/** Waits until the VM has its replica's files, and has started if it is meant to run. */
async function waitForFailover(session: Session, id: string, target: string): Promise<Vm__Output> {
  const { io, waitMs } = session;
  // A watch would miss a failover that is dropped, because that changes only the replica's row.
  for (const endMs = io.nowMs() + waitMs; io.nowMs() < endMs; await sleep(POLL_MS, io.signal)) {
    if (io.signal.aborted) throw new Exit(EXIT.interrupted);
    const vm = await getVm(session, id).catch(ignore(["unavailable", "timeout"]));
    if (vm === undefined || vm.replica?.state === "failing-over") continue;
    const { name, homeNode, tasks } = vm;
    if (homeNode !== target)
      throw precondition("failover-blocked", `VM ${name} did not fail over`, `see why with \`roost vm show ${name}\``);
    for (const task of tasks) await followTask(session, { id: task, name }, { onward: true });
    return await getVm(session, id);
  }
  throw new RoostError({ kind: "timeout", what: "waiting for the failover", afterMs: waitMs }, "it continues; use a longer `--timeout`");
}
