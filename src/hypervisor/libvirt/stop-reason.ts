/**
 * Determines why a domain stopped. libvirt's final event is ambiguous: it is "shutdown" whether the guest powered off on its own, `virsh
 * shutdown` pressed its power button, or QEMU got SIGTERM during a host shutdown. Earlier events distinguish these cases.
 */
import type { DomainEnd } from "../driver.ts";
import { constants } from "./rpc/protocol.gen.ts";

/** A power-off later than this after a button press is assumed to be unrelated. libvirt-guests waits this long. */
export const SHUTDOWN_WINDOW_MS = 300_000;

export const DOMAIN_ENDS = {
  poweredOff: { cause: "shutdown", detail: "" },
  buttonPressed: { cause: "host", detail: "its power button was pressed outside of roost" },
  terminated: { cause: "host", detail: "its hypervisor process was terminated by the host" },
  destroyed: { cause: "destroyed", detail: "" },
  panicked: { cause: "crashed", detail: "the guest kernel panicked" },
  watchdog: { cause: "crashed", detail: "the guest watchdog expired" },
  exited: { cause: "crashed", detail: "the hypervisor process exited" },
} as const satisfies Record<string, DomainEnd>;

interface ExitSignals {
  /** Button presses by this driver that QEMU has not reported yet. */
  ownPresses: number;
  /** When something else last pressed the power button. Null if nothing did, or if this driver pressed it afterwards. */
  pressedMs: number | null;
  /** QEMU was terminated by a signal or through its monitor. */
  endedByHost: boolean;
  /** The guest's watchdog expired. */
  watchdog: boolean;
}

export class ExitTracker {
  readonly #nowMs: () => number;
  /** By domain UUID. Forgotten when the domain has ended. */
  readonly #signs = new Map<string, ExitSignals>();

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs;
  }

  /** Runs the call that presses the power button, so that QEMU's report of it is recognised as our own. */
  async pressPowerButton(uuid: string, run: () => Promise<unknown>): Promise<void> {
    const signs = this.#entry(uuid);
    signs.ownPresses++;
    try {
      await run();
    } catch (error) {
      signs.ownPresses = Math.max(0, signs.ownPresses - 1);
      throw error;
    }
  }

  /** Handles QEMU monitor events. */
  onMonitorEvent(uuid: string, event: string): void {
    const signs = this.#entry(uuid);
    if (event === "WATCHDOG") signs.watchdog = true;
    if (event !== "POWERDOWN") return;
    signs.pressedMs = signs.ownPresses > 0 ? null : this.#nowMs();
    signs.ownPresses = Math.max(0, signs.ownPresses - 1);
  }

  /** The domain is shutting down, and still exists. `detail` is a virDomainEventShutdownDetailType. */
  onShutdown(uuid: string, detail: number): void {
    if (detail === constants.VIR_DOMAIN_EVENT_SHUTDOWN_HOST) this.#entry(uuid).endedByHost = true;
  }

  /** The domain has gone. `detail` is a virDomainEventStoppedDetailType. */
  classifyExit(uuid: string, detail: number): DomainEnd {
    const signs = this.#signs.get(uuid);
    this.#signs.delete(uuid);
    switch (detail) {
      case constants.VIR_DOMAIN_EVENT_STOPPED_SHUTDOWN: {
        if (signs?.endedByHost === true) return DOMAIN_ENDS.terminated;
        const pressedMs = signs?.pressedMs ?? null;
        if (pressedMs === null || this.#nowMs() - pressedMs > SHUTDOWN_WINDOW_MS) return DOMAIN_ENDS.poweredOff;
        return DOMAIN_ENDS.buttonPressed;
      }
      case constants.VIR_DOMAIN_EVENT_STOPPED_DESTROYED:
        return DOMAIN_ENDS.destroyed;
      case constants.VIR_DOMAIN_EVENT_STOPPED_CRASHED:
        return DOMAIN_ENDS.panicked;
      // libvirt reports this if a QEMU process died by itself or was killed.
      case constants.VIR_DOMAIN_EVENT_STOPPED_FAILED:
        return signs?.watchdog === true ? DOMAIN_ENDS.watchdog : DOMAIN_ENDS.exited;
      default:
        return { cause: "unknown", detail: "" };
    }
  }

  /** Events between two connections are lost. Earlier ones may still explain an end. */
  onDisconnect(): void {
    for (const signs of this.#signs.values()) signs.ownPresses = 0;
  }

  #entry(uuid: string): ExitSignals {
    const known = this.#signs.get(uuid);
    if (known !== undefined) return known;
    const fresh = { ownPresses: 0, pressedMs: null, endedByHost: false, watchdog: false };
    this.#signs.set(uuid, fresh);
    return fresh;
  }
}
