/**
 * Determines why a domain stopped if its event was missed. QEMU and libvirtd both append to the domain's log, which needs no process of roost
 * and outlasts a reboot. libvirtd's own entry is as ambiguous as its event (stop-reason.ts), so QEMU is told to trace what distinguishes the cases.
 */
import { open, readdir } from "node:fs/promises";
import { uptime } from "node:os";
import { join } from "node:path";
import { ANY_OPERATIONAL, ignore } from "../../base/failures.ts";
import type { DomainEnd, DomainRef } from "../driver.ts";
import type { LibvirtDriverContext } from "./context.ts";
import { nameHasMark, processMark } from "./domain-mark.ts";
import { runQmp } from "./qmp.ts";
import type { NonnullDomain } from "./rpc/protocol.gen.ts";
import { DOMAIN_ENDS, SHUTDOWN_WINDOW_MS } from "./stop-reason.ts";

const LOG_DIR = "/var/log/libvirt/qemu";
/** A libvirtd that does not run as root has its files elsewhere. */
const ABSENT = ["ENOENT", "EACCES"] as const;
const TAIL_BYTES = 64 * 1024;

const TRACE_EVENTS = ["qemu_system_*_request", "runstate_set"];
/** `PID@SECONDS:EVENT ARGUMENTS`. Newer versions of QEMU begin with a date instead, or with the event. */
const TRACE_LINE = /^(?:\d+@([\d.]+):|(\d{4}-\S+Z) )?(qemu_system_\w+_request|runstate_set)\b ?(.*)$/;
/** SHUTDOWN_CAUSE_GUEST_SHUTDOWN in QEMU's qapi/run-state.json. */
const BY_GUEST = "reason=6";

/** Best effort, because a QEMU may be built without this trace backend. */
export async function tracePowerEvents(context: LibvirtDriverContext, dom: NonnullDomain): Promise<void> {
  for (const name of TRACE_EVENTS)
    await runQmp(context, dom, "trace-event-set-state", { name, enable: true }).catch(ignore(ANY_OPERATIONAL));
}

/** Implements `Driver.findEnd`. */
export async function readDomainEnd(ref: DomainRef, dir = LOG_DIR): Promise<DomainEnd | null> {
  const names = await readdir(dir).catch(ignore(ABSENT, []));
  const name = names.find((one) => one.endsWith(".log") && nameHasMark(one.slice(0, -4), processMark(ref)));
  if (name === undefined) return null;
  await using file = await open(join(dir, name));
  const { size, mtimeMs } = await file.stat();
  const { buffer, bytesRead } = await file.read(Buffer.alloc(TAIL_BYTES), 0, TAIL_BYTES, Math.max(0, size - TAIL_BYTES));
  return parseDomainLog(buffer.toString("utf8", 0, bytesRead), { isOfThisBoot: mtimeMs > Date.now() - uptime() * 1_000 });
}

/** Null if the log does not tell, as after a power cut. */
export function parseDomainLog(log: string, { isOfThisBoot }: { isOfThisBoot: boolean }): DomainEnd | null {
  const run = log.split(/^\S+ \S+: starting up libvirt/m).at(-1)!;
  // libvirtd itself ends QEMU with a signal, once the guest has stopped.
  const [beforeSignal = "", afterSignal] = run.split(/^.*: terminating on signal /m);
  const traced = findGuestEnd(beforeSignal.split("\n"));
  // A host that shuts down asks the guest's agent if there is one, which leaves the same trace as the guest's own decision.
  if (traced !== null) return traced === DOMAIN_ENDS.poweredOff && !isOfThisBoot ? null : traced;
  const reason = /^\S+ \S+: shutting down, reason=(\w+)$/m.exec(run)?.[1];
  if (reason === "destroyed") return DOMAIN_ENDS.destroyed;
  if (afterSignal === undefined && reason !== "shutdown") return reason === "crashed" ? DOMAIN_ENDS.exited : null;
  const isTraced = run.split("\n").some((line) => TRACE_LINE.test(line));
  const isByOtherProgram = /^\d+ from pid \d+ \((?!<unknown|.*(?:libvirtd|virtqemud))/.test(afterSignal ?? "");
  if (isTraced || isByOtherProgram) return DOMAIN_ENDS.terminated;
  if (reason === "crashed") return DOMAIN_ENDS.panicked;
  // Without a trace, a guest that obeyed the host's shutdown looks like one that powered off on its own.
  return reason === "shutdown" && isOfThisBoot ? DOMAIN_ENDS.poweredOff : null;
}

/**
 * How the guest stopped, or null if it was still running. Any press of the power button counts as the host's: if it was for a stop that the cluster
 * has asked for, the cause makes no difference.
 */
function findGuestEnd(lines: readonly string[]): DomainEnd | null {
  let end: DomainEnd | null = null;
  let pressedMs: number | null = null;
  for (const line of lines) {
    const [, seconds, date = "", event, details = ""] = TRACE_LINE.exec(line) ?? [];
    const atMs = seconds === undefined ? Date.parse(date) || 0 : Number(seconds) * 1_000;
    if (event === "qemu_system_powerdown_request") pressedMs = atMs;
    if (event === "runstate_set" && details.endsWith("(guest-panicked)")) end = DOMAIN_ENDS.panicked;
    // libvirtd reboots a guest by letting it power off, and then resetting it.
    if (event === "runstate_set" && details.endsWith("(running)")) end = null;
    if (event !== "qemu_system_shutdown_request" || details !== BY_GUEST) continue;
    end = pressedMs !== null && atMs - pressedMs <= SHUTDOWN_WINDOW_MS ? DOMAIN_ENDS.buttonPressed : DOMAIN_ENDS.poweredOff;
    pressedMs = null;
  }
  return end;
}
