/** Wakes one waiter. Notifications without a waiter coalesce into one. */
export class Notifier {
  private pending = false;
  private wake: (() => void) | null = null;
  private readonly signal: AbortSignal;

  constructor(signal: AbortSignal) {
    this.signal = signal;
    signal.addEventListener("abort", () => this.notify(), { once: true });
  }

  notify(): void {
    this.pending = true;
    this.wake?.();
  }

  /** False once the signal aborts. */
  async wait(): Promise<boolean> {
    if (!this.pending && !this.signal.aborted) await new Promise<void>((resolve) => (this.wake = resolve));
    this.wake = null;
    this.pending = false;
    return !this.signal.aborted;
  }
}
