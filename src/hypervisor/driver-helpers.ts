/** Small helpers that all drivers share. */
import { exhausted, invalid, notFound, precondition, type RoostError } from "../base/errors.ts";
import type { DomainRef, DomainSpec, DomainStatus } from "./driver.ts";

/** A domain as one string, for maps and messages. */
export function refKey(ref: DomainRef): string {
  return `${ref.vmId}@${ref.generation}`;
}

export function noSuchDomain(ref: DomainRef): RoostError {
  return notFound("domain", refKey(ref));
}

/** The status of a domain that is defined but not running. */
export function definedStatus({ vmId, generation, clusterId, name }: DomainSpec): DomainStatus {
  return { vmId, generation, clusterId, name, state: "defined" };
}

// Sessions in use, with a limit.

export class SessionCounter {
  readonly limit: number;
  /** By the monotonic clock. */
  readonly #open = new Set<{ sinceMs: number }>();

  constructor(limit: number) {
    this.limit = limit;
  }

  countOpen(minAgeMs = 0): number {
    return [...this.#open].filter(({ sinceMs }) => performance.now() - sinceMs >= minAgeMs).length;
  }

  /** Takes a slot and returns an idempotent function that releases it. Throws `exhausted` at the limit. */
  acquire(): () => void {
    if (this.#open.size >= this.limit) {
      throw exhausted("hypervisor-busy", `all ${this.limit} hypervisor sessions are in use`);
    }
    const session = { sinceMs: performance.now() };
    this.#open.add(session);
    return () => void this.#open.delete(session);
  }
}

export function invalidImageError(path: string): RoostError {
  return invalid("memory image", `${path} is incomplete, or was not saved by this VM`);
}

export function domainRunningError(ref: DomainRef): RoostError {
  const reason = `domain ${refKey(ref)} is running`;
  return precondition("domain-running", reason);
}
