/**
 * Translates libvirt's lifecycle events to the driver contract: in order, only for roost's domains, and with the generation from the mark.
 * A domain that this driver did not start is looked up first, and later events wait for that.
 */
import { asRoostError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import type { DomainEnd, DomainEvent } from "../driver.ts";
import type { ExitTracker } from "./stop-reason.ts";
import type { Inventory } from "./inventory.ts";
import type { DomainMetadata } from "./xml/domain.ts";
import { formatUuid } from "./domain-mark.ts";
import { constants, type DomainEventLifecycleMsg, type NonnullDomain } from "./rpc/protocol.gen.ts";

/** How many events may wait for a lookup. Beyond that they are dropped, and the receiver is told to list again. */
const MAX_QUEUED = 1000;

export class EventFeed {
  private readonly inventory: Inventory;
  private readonly exits: ExitTracker;
  private readonly log: Logger;
  private readonly listeners = new Set<(event: DomainEvent) => void>();
  private tail: Promise<void> = Promise.resolve();
  private waiting = 0;
  private overflowed = false;

  constructor(inventory: Inventory, signs: ExitTracker, log: Logger) {
    this.inventory = inventory;
    this.exits = signs;
    this.log = log;
  }

  watch(listener: (event: DomainEvent) => void): () => void {
    this.listeners.add(listener);
    return () => void this.listeners.delete(listener);
  }

  emit(event: DomainEvent): void {
    for (const listener of this.listeners) listener(event);
  }

  /** Sends the event after all that wait now, and after `first`. Later events wait for `first`, too. */
  enqueue(event: DomainEvent, first?: () => Promise<void>): void {
    this.append(async () => {
      await first?.();
      this.emit(event);
    });
  }

  lifecycle(message: DomainEventLifecycleMsg): void {
    const { dom, event, detail } = message;
    const uuid = formatUuid(dom.uuid);
    if (event === constants.VIR_DOMAIN_EVENT_SHUTDOWN) this.exits.onShutdown(uuid, detail);
    // Classified now rather than when it is delivered, because the domain may have restarted by then.
    const end = event === constants.VIR_DOMAIN_EVENT_STOPPED ? this.exits.classifyExit(uuid, detail) : null;
    if (this.waiting >= MAX_QUEUED) {
      this.overflowed = true;
      return;
    }
    this.append(async () => {
      const mark = await this.findMark(message);
      const translated = mark === null ? null : translate(event, end, mark);
      if (mark === null || translated === null) return;
      if (translated.kind === "gone") this.inventory.forget(mark);
      this.emit(translated);
    });
  }

  /** A domain that is not in the inventory yet needs no event, because the receiver has neither read its devices nor asked it to reboot. */
  guestChanged(dom: NonnullDomain, kind: "devices-changed" | "rebooted"): void {
    const mark = this.inventory.cachedMark(dom);
    if (mark !== null) this.emit({ kind, vmId: mark.vmId, generation: mark.generation });
  }

  private append(step: () => void | Promise<void>): void {
    this.waiting++;
    this.tail = this.tail.then(step).catch((error: unknown) => {
      // Probably the connection was lost. The resync after the reconnect makes up for this event.
      this.log.warn("lost a lifecycle event", { reason: asRoostError(error).message });
    });
    this.tail = this.tail.then(() => {
      this.waiting--;
      if (this.waiting > 0 || !this.overflowed) return;
      this.overflowed = false;
      this.emit({ kind: "resync" });
    });
  }

  private async findMark({ dom, event }: DomainEventLifecycleMsg): Promise<DomainMetadata | null> {
    const known = this.inventory.lastMark(formatUuid(dom.uuid));
    // A new run may have a different generation than the cached one. A stopped domain can no longer be looked up.
    if (event === constants.VIR_DOMAIN_EVENT_STOPPED) return known;
    if (event === constants.VIR_DOMAIN_EVENT_STARTED || known === null) return this.inventory.fetchMark(dom);
    return known;
  }
}

function translate(event: number, end: DomainEnd | null, mark: DomainMetadata): DomainEvent | null {
  const ref = { vmId: mark.vmId, generation: mark.generation };
  if (end !== null) return { kind: "gone", ...end, ...ref };
  switch (event) {
    case constants.VIR_DOMAIN_EVENT_STARTED:
      return { kind: "started", ...ref };
    case constants.VIR_DOMAIN_EVENT_SUSPENDED:
    case constants.VIR_DOMAIN_EVENT_PMSUSPENDED:
      return { kind: "paused", ...ref };
    case constants.VIR_DOMAIN_EVENT_RESUMED:
      return { kind: "resumed", ...ref };
    default:
      return null; // defined, undefined, shutting down: not part of the contract
  }
}
