/** This node's part of getting another address while its agent runs (HOST-7). */
import type { Logger } from "../base/log.ts";
import { SerialQueue } from "../base/serial-queue.ts";
import { type Addresses, movedTo } from "../cluster/joining/addresses.ts";
import type { LinkPlace } from "../raft/transport/links.ts";

interface MoverEffects {
  /** Makes the API listen at these addresses and at no others. */
  listenApi: (addresses: readonly string[]) => Promise<void>;
  /** Listens for other nodes there, and tells them the address. */
  placeLinks: (place: LinkPlace) => Promise<void>;
  /** Stores the addresses on the disk, and for everything that uses them later. */
  keep: (addresses: Addresses) => Promise<void>;
  log: Logger;
}

type Step = (to: Addresses) => Promise<void>;

export class Mover {
  #now: Addresses;
  /** Earlier addresses at which the node also listens until its agent restarts. */
  #former: Addresses[] = [];
  readonly #effects: MoverEffects;
  readonly #moves = new SerialQueue();

  constructor(now: Addresses, effects: MoverEffects) {
    this.#now = now;
    this.#effects = effects;
  }

  /**
   * One move after the other. The other nodes hear the new address before it is committed, because a node that has lost its old address would not
   * hear about the commit.
   * @throws the reason if the move fails; then nothing has changed
   */
  move(text: string, steps: { check: Step; commit: Step }): Promise<void> {
    return this.#moves.run(() => this.#move(text, steps));
  }

  async #move(text: string, { check, commit }: { check: Step; commit: Step }): Promise<void> {
    const from = this.#now;
    const to = movedTo(from, text);
    const { log, keep } = this.#effects;
    const all = [from, ...this.#former, to];
    try {
      await this.#listen(all, from);
      await check(to);
      await this.#listen(all, to);
      await commit(to);
    } catch (thrown) {
      await this.#listen([from, ...this.#former], from);
      throw thrown;
    }
    this.#now = to;
    this.#former = all.filter((addresses) => addresses !== to);
    await keep(to);
    log.info("moved", { from: from.apiAddress, to: to.apiAddress });
  }

  async #listen(places: readonly Addresses[], at: Addresses): Promise<void> {
    await this.#effects.listenApi([...new Set(places.map(({ apiListen }) => apiListen))]);
    await this.#effects.placeLinks({ listen: [...new Set(places.map(({ peerListen }) => peerListen))], address: at.peerAddress });
  }
}
