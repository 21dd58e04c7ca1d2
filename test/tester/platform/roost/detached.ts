/** Processes that outlive their parent, and what the product knows of processes by their PIDs. An upgrade needs both. */
import type * as detached from "../../../../src/base/process/detached.ts";
import type * as pids from "../../../../src/base/process/pid.ts";
import { currentProcess } from "../kernel.ts";

export const startDetached = (([program, ...words]: readonly string[]) => {
  const child = currentProcess().machine.launch(program!, words);
  return { pid: child.pid, exitReason: () => (child.dead ? "exited" : null) };
}) as typeof detached.startDetached;

/** PIDs are never reused here. */
export const identifyProcess: typeof pids.identifyProcess = (pid) => ({
  pid,
  identity: currentProcess().machine.findByPid(pid) === undefined ? null : "alive",
});

export const isAlive: typeof pids.isAlive = ({ pid }) => identifyProcess(pid).identity !== null;

export const sendSignal: typeof pids.sendSignal = (pid) => currentProcess().machine.findByPid(pid)?.exit();
