/** Frozen states that other nodes are fetching, chunk by chunk. The consensus thread says when one is not needed any more. */
import { asRoostError } from "../../base/errors.ts";
import type { CheckpointChunk } from "../../raft/transport/links.ts";
import type { StateSnapshot } from "./frozen-state.ts";

/** `chunk` null: there are no more, or `error` says why it could not be read. */
export interface ChunkResult {
  chunk: CheckpointChunk | null;
  error: string | null;
}

export class CheckpointRegistry {
  readonly #snapshots = new Map<string, StateSnapshot>();

  add(id: string, state: StateSnapshot): void {
    this.#snapshots.set(id, state);
  }

  /** @throws RoostError `damaged` if rows on this disk are: this node must not go on with them */
  async read(id: string, number: number): Promise<ChunkResult> {
    try {
      const state = this.#snapshots.get(id);
      if (state === undefined) return { chunk: null, error: "the checkpoint is not held any more" };
      return { chunk: await state.chunk(number), error: null };
    } catch (thrown) {
      const { fault, message } = asRoostError(thrown);
      if (fault.kind === "damaged") throw thrown;
      return { chunk: null, error: message };
    }
  }

  async release(id: string): Promise<void> {
    const state = this.#snapshots.get(id);
    this.#snapshots.delete(id);
    await state?.close();
  }

  async releaseAll(): Promise<void> {
    for (const id of this.#snapshots.keys()) await this.release(id);
  }
}
