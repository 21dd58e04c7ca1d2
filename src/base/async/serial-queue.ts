/** Runs asynchronous tasks one at a time, in order. A failure reaches only the task's own caller. */
export class SerialQueue {
  #tail = Promise.resolve();

  run<T>(task: () => Promise<T>): Promise<T> {
    const result = this.#tail.then(task);
    this.#tail = Promise.allSettled([result]).then(() => {});
    return result;
  }
}
