/** Finds and classifies a lab node's processes through /proc. */
import { readdirSync, readFileSync, readlinkSync } from "node:fs";
import { basename } from "node:path";

export type ProcessKind = "init" | "agent" | "keeper" | "libvirtd" | "qemu" | "other";

export interface LabProcess {
  /** The PID in the caller's namespace, used for signals. */
  pid: number;
  /** Process id within the node. */
  innerPid: number;
  kind: ProcessKind;
  argv: string[];
  /** Start time in clock ticks since boot (field 22 of /proc/PID/stat). Together with the PID, it uniquely identifies a process. */
  startTicks: number;
  /** `T` is stopped. */
  state: string;
  parentPid: number;
}

/** All live processes that satisfy `belongs`, zombies left out. */
function scan(belongs: (pid: number) => boolean): LabProcess[] {
  const found: LabProcess[] = [];
  for (const entry of readdirSync("/proc")) {
    const pid = Number(entry);
    if (!Number.isInteger(pid)) continue;
    try {
      if (!belongs(pid)) continue;
      const process = readProcess(pid);
      if (process !== null) found.push(process);
    } catch {
      // It exited during the scan, or is a kernel thread.
    }
  }
  return found;
}

/** All processes in the pid namespace that `initPid` is the first process of. */
export function listNamespaceProcesses(initPid: number): LabProcess[] {
  let namespace: string;
  try {
    namespace = readlinkSync(`/proc/${initPid}/ns/pid`);
  } catch {
    return [];
  }
  return scan((pid) => readlinkSync(`/proc/${pid}/ns/pid`) === namespace);
}

/** Lists the processes with `folder` in their command line or ROOST_DATA, for nodes without namespaces. */
export function listDirProcesses(folder: string): LabProcess[] {
  return scan((pid) => {
    if (pid === process.pid) return false;
    const argv = readFileSync(`/proc/${pid}/cmdline`, "utf8").split("\0");
    if (argv.some((word) => word === folder || word.startsWith(`${folder}/`))) return true;
    return readFileSync(`/proc/${pid}/environ`, "utf8").split("\0").includes(`ROOST_DATA=${folder}`);
  });
}

/** null for zombies and kernel threads. */
export function readProcess(pid: number): LabProcess | null {
  const fields = statFields(pid);
  const state = fields[0] ?? "?";
  if (state === "Z" || state === "X") return null;
  const argv = readFileSync(`/proc/${pid}/cmdline`, "utf8").split("\0").slice(0, -1);
  if (argv.length === 0) return null;
  const inner = /^NSpid:.*\s(\d+)$/m.exec(readFileSync(`/proc/${pid}/status`, "utf8"))?.[1];
  const innerPid = Number(inner ?? pid);
  return { pid, innerPid, kind: kindOf(argv, innerPid), argv, startTicks: Number(fields[19]), state, parentPid: Number(fields[1]) };
}

/**
 * True if any thread of the process with this PID and start time is still running. The main thread of a killed QEMU can be a zombie
 * while another thread is still writing.
 */
export function isAlive(pid: number, startTicks: number): boolean {
  try {
    const fields = statFields(pid);
    if (Number(fields[19]) !== startTicks) return false;
    return (fields[0] !== "Z" && fields[0] !== "X") || readdirSync(`/proc/${pid}/task`).length > 1;
  } catch {
    return false;
  }
}

/** Returns the fields of /proc/PID/stat from the state on (index 0 is field 3). The preceding name can contain spaces and parentheses. */
function statFields(pid: number): string[] {
  const stat = readFileSync(`/proc/${pid}/stat`, "utf8");
  return stat.slice(stat.lastIndexOf(")") + 2).split(" ");
}

function kindOf(argv: readonly string[], innerPid: number): ProcessKind {
  if (innerPid === 1) return "init";
  const program = basename(argv[0] ?? "");
  if (program.startsWith("qemu-system-")) return "qemu";
  if (program === "libvirtd" || program === "virtqemud") return "libvirtd";
  const word = roostVerb(argv);
  if (word === "keeper") return "keeper";
  return word === "up" || word === "join" || word === "daemon" ? "agent" : "other";
}

/** The first word after roost itself: `roost up …` or `node [options] …/src/main.ts up …`. */
function roostVerb(argv: readonly string[]): string | undefined {
  const at = argv.findIndex((word, index) => (index === 0 && basename(word) === "roost") || word.endsWith("src/main.ts"));
  return at < 0 ? undefined : argv.slice(at + 1).find((word) => !word.startsWith("-"));
}

/** Sends SIGKILL, unless the process has already exited. */
export function kill(pid: number): void {
  try {
    process.kill(pid, "SIGKILL");
  } catch {
    // It has already exited.
  }
}
