/** The leader's connection to one cloud, for one term and one revision of its row. */
import { delay, type Clock } from "../../base/clock.ts";
import { asRoostError, isRetryable, unavailable } from "../../base/errors.ts";
import { logFailure, settled } from "../../base/failures.ts";
import type { Logger } from "../../base/log.ts";
import { type CloudDriver, type Instance, type InstanceSpec, type InstanceState } from "../../cloud/driver.ts";
import type { Store } from "../../cluster/store.ts";
import type { Cloud, CloudVm } from "../../model/cloud/cloud.ts";
import type { InstanceObservation } from "../../state/cloud/commands.ts";
import type { Command } from "../../state/commands.ts";
import type { ContextDefinition } from "../../model/vm/vm.ts";
import { mayTerminate, type TerminationRequest } from "../../model/cloud/termination.ts";

/** The shortest time between two requests for the same thing. */
export const POLL_MS = 1_000;

export interface CloudEffects {
  store: Store;
  clock: Clock;
  log: Logger;
  /** @param cloud with its secret still encrypted */
  open: (cloud: Cloud) => Promise<CloudDriver>;
  /** Adds what the instance needs to join its virtual network. It gives the same result each time. */
  addTunnel: (vm: CloudVm, context: ContextDefinition, term: number) => Promise<Pick<InstanceSpec, "context" | "tunnelPort">>;
}

export class CloudSession {
  readonly cloud: Cloud;
  readonly term: number;
  readonly effects: CloudEffects;
  #isClosed = false;
  #driver: Promise<CloudDriver> | null = null;
  #nextListing: Promise<Instance[]> | null = null;
  #listedAtMs = -Infinity;

  constructor(cloud: Cloud, term: number, effects: CloudEffects) {
    this.cloud = cloud;
    this.term = term;
    this.effects = effects;
  }

  get isOpen(): boolean {
    const { leading, term } = this.effects.store.leadership();
    return leading && term === this.term && !this.#isClosed;
  }

  async getDriver(): Promise<CloudDriver> {
    if (!this.isOpen) throw unavailable("not-leader", "this node no longer serves the cloud");
    this.#driver ??= this.effects.open(this.cloud).catch((thrown: unknown) => {
      this.#driver = null;
      throw thrown;
    });
    return await this.#driver;
  }

  /** A listing that was requested after this call. All jobs that are waiting share it, so that they do not get the cluster throttled. */
  list(): Promise<Instance[]> {
    const { clock } = this.effects;
    this.#nextListing ??= this.sleep(this.#listedAtMs + POLL_MS - clock.monotonicMs()).then(async () => {
      this.#nextListing = null;
      this.#listedAtMs = clock.monotonicMs();
      return await (await this.getDriver()).list();
    });
    return this.#nextListing;
  }

  sleep(delayMs: number): Promise<void> {
    return delay(this.effects.clock, delayMs);
  }

  /** Retries for as long as this node serves the cloud. */
  async propose(command: Command): Promise<void> {
    for (;;) {
      try {
        return void (await this.effects.store.propose(command, { actor: `cloud:${this.cloud.name}`, term: this.term }));
      } catch (thrown) {
        if (!this.isOpen || !isRetryable(asRoostError(thrown).fault)) throw thrown;
        await this.sleep(POLL_MS);
      }
    }
  }

  /** The only caller of the driver's `terminate`. */
  async terminate(id: string, request: TerminationRequest): Promise<InstanceState | "refused"> {
    const driver = await this.getDriver();
    return mayTerminate(this.effects.store.view().cluster, request) ? await driver.terminate(id) : "refused";
  }

  observe({ id, instance }: CloudVm, observed: InstanceObservation): Promise<void> {
    return this.propose({ type: "cloud.observe", vmId: id, generation: instance.generation, observed });
  }

  /** Records the instance's id and endpoint if the VM's row has others. */
  async record(vm: CloudVm, { id, tunnelEndpoint }: Instance): Promise<void> {
    if (id === "" || (vm.instance.id === id && (vm.instance.tunnelEndpoint ?? null) === tunnelEndpoint)) return;
    await this.observe(vm, { kind: "present", id, tunnelEndpoint });
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    // A driver that failed to open has nothing to close.
    await (await settled(this.#driver))?.close().catch(logFailure(this.effects.log, "failed to close a cloud driver"));
  }
}
