/** The daemon's own process: its log, its threads and its exit. Tuning the runtime does nothing. */
import { EventEmitter } from "node:events";
import type { MessagePort, Worker } from "node:worker_threads";
import { unavailable } from "../../../../src/base/errors.ts";
import type { Logger } from "../../../../src/base/log.ts";
import type * as self from "../../../../src/base/process/self.ts";
import type * as worker from "../../../../src/base/process/worker.ts";
import { runConsensusThread } from "../../../../src/daemon/consensus-thread.ts";
import { runBackupThread } from "../../../../src/storage/backup/thread.ts";
import { channel } from "../../../sim/raft/thread.ts";
import { BINARY_PATH } from "../../testbed.ts";
import { currentProcess } from "../kernel.ts";
import { deny } from "../node/none.ts";

const doNothing = (): void => {};

export const collectGarbage = doNothing;
export const tuneV8ForDaemon = doNothing;
export const startIdleGc = () => doNothing;
export const deferOptimization = doNothing;
export const raiseThreadPriority = doNothing;
export const lowerHelperPriority = doNothing;
export const setOomScore = doNothing;
export const setProcessName = doNothing;

export const createProcessLogger: typeof self.createProcessLogger = (_level, component = "roost", base = {}) => {
  const process = currentProcess();
  const at =
    (level: "debug" | "info" | "warn" | "error"): Logger["info"] =>
    (message, fields) => {
      if (!process.dead) process.simulation.observer.onLog(process, level, message, { component, ...base, ...fields });
    };
  const child: Logger["child"] = (name, fields) => createProcessLogger("debug", name, { ...base, ...fields });
  return { debug: at("debug"), info: at("info"), warn: at("warn"), error: at("error"), child };
};

export const selfCommand: typeof self.selfCommand = () => [currentProcess().program?.path ?? BINARY_PATH];

export const replaceProgram: typeof self.replaceProgram = (program) => {
  currentProcess().nextProgram = program;
  throw unavailable("cancelled", "the process has been replaced");
};

export function exitNow(): void {
  currentProcess().exit();
}

const THREADS: Record<worker.WorkerName, (port: MessagePort, data: never) => void> = {
  backup: (port) => runBackupThread(port),
  consensus: (port, config) => runConsensusThread(port, config),
  certificate: deny("the thread that parses certificates"),
  description: deny("the thread that parses VM descriptions"),
  transfer: deny("the transfer thread"),
  vma: deny("the thread that unpacks VMA archives"),
};

/** A thread shares its process's event loop. */
export const startWorker: typeof worker.startWorker = (name, data) => {
  const process = currentProcess();
  const { queue, observer } = process.simulation;
  const inside = new EventEmitter();
  const outside = new EventEmitter();
  // Like a real port, it keeps messages until somebody listens.
  const postTo = (port: EventEmitter): ((message: unknown) => void) => {
    const waiting: unknown[] = [];
    const flush = channel<void>(queue, process, () => {
      while (waiting.length > 0 && port.listenerCount("message") > 0) port.emit("message", waiting.shift());
    });
    port.on("newListener", () => flush());
    return (message) => {
      if (process.dead) return;
      if (port === outside && name === "consensus") observer.onConsensusMessage(message, process.level);
      waiting.push(message);
      flush();
    };
  };
  THREADS[name](Object.assign(inside, { postMessage: postTo(outside) }) as unknown as MessagePort, data as never);
  return Object.assign(outside, {
    postMessage: postTo(inside),
    ref: doNothing,
    unref: doNothing,
    terminate: async () => 0,
  }) as unknown as Worker;
};
