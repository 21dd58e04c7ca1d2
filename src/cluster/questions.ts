/** Questions to the consensus thread and their answers, matched by number. */
import { ChurnMap } from "../base/passing-map.ts";

export class PendingRequests<Answer> {
  readonly #pending = new ChurnMap<number, (answer: Answer) => void>();
  #lastId = 0;

  /** @param post sends the question under its number. */
  send(post: (id: number) => void): Promise<Answer> {
    const id = ++this.#lastId;
    return new Promise((resolve) => {
      this.#pending.set(id, resolve);
      post(id);
    });
  }

  resolve(id: number, answer: Answer): void {
    this.#pending.get(id)?.(answer);
    this.#pending.delete(id);
  }
}
