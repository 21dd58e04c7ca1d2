/** A store for the simulated driver that keeps its domains in memory: deterministic, no I/O. */
import { domainExistsError, type DomainStore, type StoredDomain } from "../../../src/hypervisor/simulated/store.ts";

export class MemoryDomainStore implements DomainStore {
  readonly shared = false;
  private readonly domains = new Map<string, StoredDomain>();
  private readonly watchers = new Set<() => void>();

  list(): Promise<StoredDomain[]> {
    return Promise.resolve([...this.domains.values()].map((domain) => ({ ...domain })));
  }

  get(vmId: string): Promise<StoredDomain | null> {
    const domain = this.domains.get(vmId);
    return Promise.resolve(domain === undefined ? null : { ...domain });
  }

  create(domain: StoredDomain): Promise<void> {
    if (this.domains.has(domain.vmId)) return Promise.reject(domainExistsError(domain.vmId));
    this.domains.set(domain.vmId, { ...domain });
    this.notify();
    return Promise.resolve();
  }

  update(domain: StoredDomain): Promise<boolean> {
    if (this.domains.get(domain.vmId)?.generation !== domain.generation) return Promise.resolve(false);
    this.domains.set(domain.vmId, { ...domain });
    this.notify();
    return Promise.resolve(true);
  }

  remove(vmId: string): Promise<boolean> {
    const was = this.domains.delete(vmId);
    if (was) this.notify();
    return Promise.resolve(was);
  }

  watch(changed: () => void): () => void {
    this.watchers.add(changed);
    return () => void this.watchers.delete(changed);
  }

  filePath(vmId: string): string {
    return `memory:${vmId}`;
  }

  private notify(): void {
    for (const watcher of this.watchers) watcher();
  }
}
