/** The source's part of a live migration: connects to the target's agent, and has the driver push the guest through this connection. */
import http2 from "node:http2";
import type { IncomingHttpHeaders } from "node:http2";
import { RoostError, asRoostError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import type { TlsIdentity } from "../../base/rpc/rpc.ts";
import { within } from "../../base/time-limit.ts";
import type { DomainRef, PushProgress, Session } from "../../hypervisor/driver.ts";
import { settingsOf } from "../../model/placement/placement.ts";
import { migrationOf } from "../../model/task/task-flow.ts";
import type { JobProgress } from "../../model/task/task.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm.ts";
import { lastOutput } from "../vms/serial-output.ts";
import { IMMIGRATE_METHOD, Wire } from "./wire.ts";
import { refuseIfDetached } from "../../model/storage/detached.ts";
import type { Command } from "../../state/commands.ts";

export interface SourceDeps {
  nodeId: string;
  view(): View;
  identity(): TlsIdentity;
  serialLogPath(vm: Vm): string | null;
  /** Proposes how far it is. */
  tell(command: Command<"task.progress">): Promise<unknown>;
  log: Logger;
}

const CONNECT_MS = 5_000;
const PING_EVERY_MS = 1_000;
const PING_ANSWER_MS = 5_000;
/** How long the target may take until its hypervisor has received everything. */
const COMPLETE_MS = 75_000;
/** Least time between two reports of the progress, because each is an entry in the cluster's log. */
const TOLD_EVERY_MS = 5_000;

/**
 * Resolves when the domain is paused here and complete on the target. The target keeps it as long as the connection is open. `over` is called when
 * the cluster's state says which node has the VM. Throws if the migration failed; then nothing on the target could run.
 */
export async function push(deps: SourceDeps, session: Session, vm: Vm, ref: DomainRef, signal: AbortSignal): Promise<{ over(): void }> {
  const view = deps.view();
  const settings = settingsOf(view);
  const { migration } = vm;
  const target = view.nodes.get(migration?.claim.nodeId ?? "");
  if (migration === undefined || target === undefined) throw new RoostError({ kind: "conflict", reason: "there is no migration any more" });
  const log = deps.log.child("migration", { vmId: vm.id, to: target.name });
  const timeoutMs = settings["vm.migrateTimeoutMs"];
  const late = AbortSignal.timeout(timeoutMs);
  const checkDisks = async (): Promise<void> => {
    if (migration.force !== true) refuseIfDetached(vm.definition.name, (await session.detachedDisks?.(ref)) ?? []);
  };
  await checkDisks();
  const connection = await connect({ address: target.apiAddress, nodeId: target.id }, deps.identity());
  const { wire } = connection;
  const over = (): void => {
    wire.close();
    connection.close();
  };
  try {
    const beganMs = performance.now();
    const emigration = await session.emigrate(ref);
    try {
      wire.say({ say: "offer", vmId: vm.id, generation: migration.claim.generation, offer: base64(emigration.offer) });
      const { ticket } = await wire.hear("ticket", settings["vm.bootTimeoutMs"]);
      const ended = AbortSignal.any([signal, wire.gone, late]);
      const bandwidth = settings["vm.migrateMibps"];
      const receipt = await emigration.push(bytes(ticket), wire.body, {
        signal: ended,
        bandwidthMibPerSecond: bandwidth === 0 ? null : bandwidth,
        downtimeMs: settings["vm.migrateDowntimeMs"],
        generation: migration.claim.generation,
        progress: nowAndThen(
          () => performance.now(),
          (progress) => {
            log.info("pushing", { ...progress });
            tellOf(deps, vm.id, shareOf(progress, target.name), log);
          },
        ),
      });
      // A file may have been replaced during the transfer.
      await checkDisks();
      const path = deps.serialLogPath(vm);
      // The guest is paused now, so this is all that it has printed here. A log that cannot be read is no reason to keep the guest.
      const printed = path === null ? Buffer.alloc(0) : await lastOutput(path).catch(() => Buffer.alloc(0));
      wire.say({ say: "receipt", receipt: base64(receipt), printed: base64(printed) });
      await wire.hear("complete", COMPLETE_MS);
      log.info("pushed", { tookMs: Math.round(performance.now() - beganMs) });
      return { over };
    } finally {
      await emigration.close();
    }
  } catch (error) {
    // If the other side has sent a reason, it is better than the error of a closed stream.
    const said = wire.gone.aborted ? await wire.hear("complete", 100).catch((thrown: unknown) => asRoostError(thrown)) : null;
    over();
    if (late.aborted && !signal.aborted)
      throw new RoostError({ kind: "timeout", what: "the migration", afterMs: timeoutMs, setting: "vm.migrateTimeoutMs" });
    throw said instanceof RoostError && asRoostError(error).fault.kind !== "timeout" ? said : error;
  }
}

/** Reports the progress, at most every five seconds. The first report also comes after five seconds, so a short migration reports nothing. */
export function nowAndThen(nowMs: () => number, tell: (progress: PushProgress) => void): (progress: PushProgress) => void {
  let toldMs = nowMs();
  return (progress) => {
    if (nowMs() - toldMs < TOLD_EVERY_MS) return;
    toldMs = nowMs();
    tell(progress);
  };
}

/** This is only information for people, and the migration does not depend on it. */
function tellOf(deps: SourceDeps, vmId: string, progress: JobProgress, log: Logger): void {
  const { nodeId } = deps;
  const { tasks, tasksByObject } = deps.view();
  const task = [...(tasksByObject.get(vmId) ?? [])].flatMap((id) => tasks.get(id) ?? []).find(({ action }) => action === "migrate");
  const job = task === undefined ? undefined : migrationOf(task);
  if (task === undefined || job?.nodeId !== nodeId) return;
  const { path, attempt } = job;
  deps.tell({ type: "task.progress", taskId: task.id, path, attempt, nodeId, steps: [], progress }).catch((error: unknown) => {
    log.debug("the progress was not told", { reason: asRoostError(error).message });
  });
}

/** A guest that writes makes more to send, so the percentage may fall. */
function shareOf({ sentBytes, leftBytes }: PushProgress, target: string): JobProgress {
  return { what: `memory to ${target}`, done: sentBytes, total: sentBytes + leftBytes, unit: "bytes" };
}

/** Uses this node's own certificate, and expects the certificate of exactly the target. */
async function connect(
  target: { address: string; nodeId: string },
  { ca, cert, key }: TlsIdentity,
): Promise<{ wire: Wire; close(): void }> {
  const session = http2.connect(`https://${target.address}`, { ca, cert, key, servername: target.nodeId });
  let late: NodeJS.Timeout | undefined;
  const pings = setInterval(() => {
    if (late !== undefined || session.connecting || session.destroyed) return;
    late = setTimeout(() => session.destroy(), PING_ANSWER_MS).unref();
    session.ping(() => {
      clearTimeout(late);
      late = undefined;
    });
  }, PING_EVERY_MS).unref();
  const close = (): void => {
    clearInterval(pings);
    session.close();
    setTimeout(() => session.destroy(), 2_000).unref();
  };
  try {
    const connected = new Promise((resolve, reject) => {
      session.once("connect", resolve);
      session.on("error", (error: Error) => reject(new RoostError({ kind: "unavailable", reason: `${target.address}: ${error.message}` })));
    });
    await within(connected, CONNECT_MS, `connecting to ${target.address}`);
  } catch (error) {
    clearInterval(pings);
    session.destroy();
    throw error;
  }
  const headers = { ":method": "POST", ":path": IMMIGRATE_METHOD, "content-type": "application/grpc", te: "trailers" };
  const stream = session.request(headers, { endStream: false });
  const wire = new Wire(stream);
  const refused = (answer: IncomingHttpHeaders): void => {
    const status = answer["grpc-status"];
    if (status !== undefined && status !== "0")
      wire.close(`the target refused: ${decodeURIComponent(String(answer["grpc-message"] ?? status))}`);
  };
  stream.once("response", refused);
  stream.once("trailers", refused);
  return { wire, close };
}

const base64 = (value: Uint8Array): string => Buffer.from(value).toString("base64");
const bytes = (text: string): Uint8Array => Buffer.from(text, "base64");
