/** This node's captures: `CaptureVm`, and what keeps it out of the way of VMs. See docs/design/backups.md. */
import { delay } from "../../base/clock.ts";
import { abortable, withTimeout } from "../../base/async/timeout.ts";
import { notFound, unavailable } from "../../base/errors.ts";
import { ignore } from "../../base/failures.ts";
import type { ControllerHandle, Controllers } from "../../cluster/controller.ts";
import { toVmConfig } from "../../model/snapshot/snapshot.ts";
import { findAttachedVolume } from "../../model/volume/volume.ts";
import { isOwnDisk } from "../../model/volume/own-disk.ts";
import type { View } from "../../model/view.ts";
import type { DiskDefinition, Vm } from "../../model/vm/vm.ts";
import { captureAtRest, capturePlanned } from "./at-rest.ts";
import {
  type CaptureContext,
  type CaptureDeps,
  type Instant,
  type InstantDisk,
  interruptedError,
  busyError,
  getPatienceMs,
} from "./context.ts";
import type { Capture, CapturedDisk, CaptureRequest } from "./contract.ts";
import { withHostState } from "./host-state.ts";
import { checkSoleWriter, openInPlace } from "./in-place.ts";
import { RunningCapture } from "./running.ts";
import { findSources, selectDisks } from "./sources.ts";
import { createCheckpointSweeper } from "./stale-checkpoints.ts";
import { canCapture } from "../../model/backup/steady.ts";

const READ_TIMEOUT_MS = 10_000;
const STEADY_POLL_MS = 200;
const LEFTOVER_RETRY_MS = 2_000;
/** How long a start waits for a capture's programs to release their locks. They are killed, so this normally takes milliseconds. */
const RELEASE_TIMEOUT_MS = 2_000;

/** The capture that is using a VM's backup job or its volumes. */
interface Turn {
  context: CaptureContext;
  /** Resolves once the capture no longer takes locks on the VM's volumes. */
  unlocked: Promise<void>;
  ended: Promise<void>;
}

export class Captures {
  readonly #deps: CaptureDeps;
  /** By VM. */
  readonly #turns = new Map<string, Turn>();
  #leftovers: ControllerHandle | undefined;

  constructor(deps: CaptureDeps) {
    this.#deps = deps;
  }

  /** Ends the backup jobs of an earlier agent. Their scratch files are swept when the pools are opened. */
  start(controllers: Controllers): void {
    const retryMs = { first: LEFTOVER_RETRY_MS, max: LEFTOVER_RETRY_MS };
    this.#leftovers = controllers.start({ name: "capture-sweeper", duringReview: "runs", retryMs, reconcile: () => this.endLeftovers() });
    controllers.start(createCheckpointSweeper(this.#deps));
  }

  /** Implements `CaptureVm`. */
  async capture<T>(request: CaptureRequest, use: (capture: Capture) => Promise<T>): Promise<T> {
    const { store } = this.#deps;
    const vm = await this.#waitUntilSteady(request);
    const disks = selectDisks(vm, request);
    const files = listFiles(store.view(), vm, disks);
    const failed = new AbortController();
    const signal = AbortSignal.any([request.signal, failed.signal]);
    const unlocked = Promise.withResolvers<void>();
    await using cleanup = new AsyncDisposableStack();
    const context: CaptureContext = {
      ...this.#deps,
      request,
      vm,
      signal,
      cleanup,
      checks: [],
      fail: (error) => failed.abort(error),
      takeTurn: () => this.#takeTurn(context, unlocked.promise),
      endLeftovers: () => this.#leftovers?.wake(LEFTOVER_RETRY_MS),
    };
    const checkView = (now: View): void => {
      const change = describeChange({ vm, files }, now, disks);
      const problem = change === null ? checkSoleWriter(now, vm, disks) : interruptedError(vm, change);
      if (problem !== null) failed.abort(problem);
    };
    cleanup.defer(store.subscribe((change) => checkView(change.view)));
    const requireIntact = async (): Promise<void> => {
      // With an old state, this node could miss that the VM, or another that shares a disk, has started elsewhere.
      if ((vm.claim === null || disks.some(({ shareable }) => shareable)) && !signal.aborted)
        checkView(await store.read({ timeoutMs: READ_TIMEOUT_MS }));
      signal.throwIfAborted();
      for (const check of context.checks) await check();
    };
    try {
      checkView(store.view());
      const take = (): Promise<Instant> => takeInstant(context, disks);
      const instant = await (request.isBackup === true ? withHostState(context, take) : take());
      if (request.checkpoint !== undefined) unlocked.resolve();
      const captured: CapturedDisk[] = [];
      for (const target of new Set([...disks, ...instant.disks.map(({ disk }) => disk)].map((disk) => disk.target)))
        for (const one of instant.disks) if (one.disk.target === target) captured.push(await toCapturedDisk(context, one));
      signal.throwIfAborted();
      const result = await use({ ...instant, config: toVmConfig(vm), disks: captured, signal }).catch(async (error: unknown) => {
        // The reader only sees a closed connection, so prefer the cause.
        await requireIntact();
        throw error;
      });
      await requireIntact();
      return result;
    } catch (error) {
      throw failed.signal.aborted ? failed.signal.reason : error;
    } finally {
      failed.abort(unavailable("capture-ended", "the capture has ended"));
      unlocked.resolve();
    }
  }

  /** Call before the disks of a VM are prepared for a start. Never rejects. */
  async releaseDisks(vmId: string): Promise<void> {
    const turn = this.#turns.get(vmId);
    if (turn?.context.vm.claim !== null) return;
    turn.context.fail(interruptedError(turn.context.vm, "it was started"));
    await withTimeout(turn.unlocked, RELEASE_TIMEOUT_MS, "ending a capture", this.#deps.clock).catch(ignore("timeout"));
  }

  /** Ends the backup jobs that no capture is reading. */
  async endLeftovers(): Promise<void> {
    await this.#deps.hypervisor.withSession(async (call) => {
      const domains = (await call("listing domains", (session) => session.list())).filter(({ state }) => state !== "defined");
      const results = await Promise.allSettled(
        domains.map(async (ref) => {
          const id = await call("checking for a backup job", (session) => session.currentBackup(ref));
          if (id !== null && !this.#turns.has(ref.vmId)) await call("ending a backup job", (session) => session.endBackup(ref, id));
        }),
      );
      for (const result of results) if (result.status === "rejected") throw result.reason;
    });
  }

  /** A job can arrive while its VM is still starting, stopping or migrating. */
  async #waitUntilSteady({ vmId, signal, isBackup }: CaptureRequest): Promise<Vm> {
    const { store, nodeId, clock } = this.#deps;
    for (let view = await store.read({ timeoutMs: READ_TIMEOUT_MS }); ; view = store.view()) {
      signal.throwIfAborted();
      const vm = view.vms.get(vmId);
      if (vm === undefined || vm.desired.deleted) throw notFound("vm", vm?.definition.name ?? vmId);
      if (vm.claim !== null && vm.claim.nodeId !== nodeId) throw interruptedError(vm, "it is on another node now");
      if (canCapture(view, vm)) return vm;
      // The leader sends it again when the VM is steady.
      if (isBackup === true) throw busyError(vm, "it is starting, stopping, migrating or being changed");
      await delay(clock, STEADY_POLL_MS, signal);
    }
  }

  /** Somebody is waiting for a snapshot or a clone, so it displaces a backup, which is retried. */
  async #takeTurn(context: CaptureContext, unlocked: Promise<void>): Promise<void> {
    const { vm, request, signal, cleanup, clock } = context;
    const patienceMs = getPatienceMs(request);
    const stopTimer =
      patienceMs === Infinity || !this.#turns.has(vm.id)
        ? undefined
        : clock.after(patienceMs, () => context.fail(busyError(vm, "an export or a replica's sync is reading them")));
    for (let other = this.#turns.get(vm.id); other !== undefined; other = this.#turns.get(vm.id)) {
      if (request.checkpoint === undefined && other.context.request.checkpoint !== undefined)
        other.context.fail(interruptedError(vm, "a snapshot or clone needed them"));
      await abortable(other.ended, signal);
    }
    stopTimer?.();
    const ended = Promise.withResolvers<void>();
    this.#turns.set(vm.id, { context, unlocked, ended: ended.promise });
    cleanup.defer(() => {
      this.#turns.delete(vm.id);
      ended.resolve();
    });
  }
}

async function takeInstant(context: CaptureContext, disks: readonly DiskDefinition[]): Promise<Instant> {
  const { vm, clock } = context;
  const pools = await context.pools();
  if (vm.claim === null) await context.takeTurn();
  const { sources, planned } = await findSources(context.store.view(), vm, disks.filter(isOwnDisk), pools);
  for (const disk of disks.filter((one) => !isOwnDisk(one))) sources.push(await openInPlace(context, disk));
  if (vm.claim !== null) return await new RunningCapture(context, { vmId: vm.id, generation: vm.claim.generation }).capture(sources);
  const captured: InstantDisk[] = [];
  for (const source of sources) captured.push(await captureAtRest(context, source));
  for (const source of planned) captured.push(await capturePlanned(context, source, pools));
  // A suspended guest still has unwritten data in its saved memory.
  if (vm.memoryImage !== undefined)
    return { atMs: clock.wallMs(), consistency: "crash", freezeError: "the VM is suspended", disks: captured };
  return { atMs: clock.wallMs(), consistency: "stopped", disks: captured };
}

async function toCapturedDisk(context: CaptureContext, { bitmap, ...disk }: InstantDisk): Promise<CapturedDisk> {
  const changedContext = bitmap === null ? null : `qemu:dirty-bitmap:${bitmap}`;
  if (context.request.checkpoint === undefined || disk.location.kind === "nbd") return { ...disk, changedContext };
  const { address } = context.cleanup.adopt(await context.exportVolume(disk.location, bitmap ?? undefined), (served) => served.close());
  return { ...disk, location: { ...address, format: "raw" }, changedContext };
}

/** Returns why a capture that began in the earlier state cannot continue, or null. */
function describeChange({ vm, files }: { vm: Vm; files: string }, view: View, disks: readonly DiskDefinition[]): string | null {
  const now = view.vms.get(vm.id);
  if (now === undefined || now.desired.deleted) return "it was deleted";
  if (vm.claim !== null) return now.claim?.generation === vm.claim.generation ? null : "it stopped or migrated";
  if (now.claim !== null || now.generation !== vm.generation) return "it was started";
  return listFiles(view, now, disks) === files ? null : "its disks were changed";
}

/** A detached volume can be attached to another VM, which then writes to it. */
function listFiles(view: View, vm: Vm, disks: readonly DiskDefinition[]): string {
  const current = vm.definition.disks.filter(({ target }) => disks.some((disk) => disk.target === target));
  return JSON.stringify(current.map((disk) => [disk.target, disk.pool, findAttachedVolume(view, vm.id, disk)?.file ?? disk.source]));
}
