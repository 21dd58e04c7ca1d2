/** QEMU guest agents. They have lanes of their own (rpc/lanes.ts), so that unresponsive guests cannot block other calls. */
import { Semaphore } from "../../base/async/concurrency.ts";
import { withTimeout } from "../../base/async/timeout.ts";
import { asRoostError, precondition } from "../../base/errors.ts";
import { ANY_OPERATIONAL, ignore, markHandled, tryParseJson } from "../../base/failures.ts";
import { sanitizeForeign } from "../../base/text/sanitize.ts";
import type { GuestAddress } from "../../model/vm/records.ts";
import type { DomainRef } from "../driver.ts";
import { type AgentCommand, GuestAgentError, type GuestAgents, isRefusal } from "../guest-agents.ts";
import { noSuchDomain } from "../driver-helpers.ts";
import type { LibvirtClient } from "./rpc/client.ts";
import type { CallLimits } from "./rpc/connection.ts";
import { type Lane, LANE_SIZES } from "./rpc/lanes.ts";
import { LibvirtFailure } from "./rpc/errors.ts";
import { nameHasMark, processMark, uuidBytes } from "./domain-mark.ts";
import { constants, type NonnullDomain } from "./rpc/protocol.gen.ts";

/** Without this, libvirt waits forever. */
const AGENT_TIMEOUT_S = 3;
/** For commands that may carry data. */
const TRANSFER_TIMEOUT_S = 15;
const TRANSFERS: ReadonlySet<string> = new Set([
  "guest-exec",
  "guest-exec-status",
  "guest-file-read",
  "guest-file-write",
  "guest-file-flush",
]);
/** An agent answers `guest-shutdown` only to refuse it. */
const REFUSAL_TIMEOUT_S = 2;
/** Including the wait for other guests. A reboot must leave time for the power button within `vm.operationTimeoutMs`. */
const PING_TIMEOUT_MS = 6_000;
/** Before a command, libvirt may wait twice for up to 5 s for the sync handshake. */
const HANDSHAKE_MS = 10_000;
const MAX_MESSAGE_LENGTH = 600;
/** Codes of libvirt 11.2 and later (virterror.h). */
const AGENT_COMMAND_TIMEOUT = 112;
const AGENT_COMMAND_FAILED = 113;

type AgentCall<T> = (by: Lane, dom: NonnullDomain, limits?: CallLimits) => Promise<T>;

export class LibvirtGuestAgents implements GuestAgents {
  readonly #client: Pick<LibvirtClient, "getLane">;
  readonly #lane: Lane;
  readonly #freezeSlots = new Semaphore(LANE_SIZES["guest-freeze"]);
  /** The other half of the lane stays free for short calls. */
  readonly #transferSlots = new Semaphore(LANE_SIZES["guest-agent"] / 2);
  #slowThaws = 0;
  /** The VMs whose agent is freezing or thawing. libvirt would hold a thread for any other call to it. */
  readonly #busy = new Set<string>();

  constructor(client: Pick<LibvirtClient, "getLane">) {
    this.#client = client;
    this.#lane = client.getLane("guest-agent");
  }

  async addresses(ref: DomainRef): Promise<GuestAddress[]> {
    const source = constants.VIR_DOMAIN_INTERFACE_ADDRESSES_SRC_AGENT;
    const { ifaces } = await this.#callAgent(ref, (by, dom) => by.call("DOMAIN_INTERFACE_ADDRESSES", { dom, source, flags: 0 }));
    return ifaces.flatMap(({ hwaddr, addrs }) => addrs.map(({ addr }) => ({ mac: hwaddr ?? "", ip: addr })));
  }

  async setClock(ref: DomainRef): Promise<void> {
    await this.#callAgent(ref, (by, dom) => {
      const nowMs = Date.now();
      return by.call("DOMAIN_SET_TIME", { dom, seconds: BigInt(nowMs) / 1_000n, nseconds: (nowMs % 1_000) * 1e6, flags: 0 });
    });
  }

  async setPassword(ref: DomainRef, user: string, password: string): Promise<void> {
    await this.#callAgent(ref, (by, dom) => by.call("DOMAIN_SET_USER_PASSWORD", { dom, user, password, flags: 0 }));
  }

  async changeKeys(ref: DomainRef, user: string, { keys, remove }: { keys: string[]; remove: boolean }): Promise<void> {
    const flags = remove ? constants.VIR_DOMAIN_AUTHORIZED_SSH_KEYS_SET_REMOVE : constants.VIR_DOMAIN_AUTHORIZED_SSH_KEYS_SET_APPEND;
    await this.#callAgent(ref, async (by, dom) => {
      // The guest removes whole lines only. It may have the same key with another comment, or with options.
      const lines = remove ? filterKeyLines(keys, (await by.call("DOMAIN_AUTHORIZED_SSH_KEYS_GET", { dom, user, flags: 0 })).keys) : keys;
      if (lines.length === 0) throw new GuestAgentError("refused", `${user} has no such SSH key`);
      await by.call("DOMAIN_AUTHORIZED_SSH_KEYS_SET", { dom, user, keys: lines, flags });
    });
  }

  /** The wait for a slot counts toward the timeout. Slow guests may hold all slots, so after half of it this guest gets the short timeout. */
  async quiesce(ref: DomainRef, timeoutMs: number): Promise<void> {
    const deadlineMs = performance.now() + timeoutMs;
    const turn = Promise.withResolvers<void>();
    const end = Promise.withResolvers<void>();
    using _ = { [Symbol.dispose]: end.resolve };
    markHandled(
      this.#freezeSlots.run(() => {
        turn.resolve();
        return end.promise;
      }),
    );
    const hasSlot = await withTimeout(turn.promise, timeoutMs / 2, "waiting for other guests").then(() => true, ignore("timeout", false));
    const freeze: AgentCall<unknown> = (by, dom, limits) => by.call("DOMAIN_FSFREEZE", { dom, mountpoints: [], flags: 0 }, limits);
    await (hasSlot ? this.#callSlowly(ref, "guest-freeze", deadlineMs - performance.now(), freeze) : this.#callAgent(ref, freeze));
  }

  async isQuiesced(ref: DomainRef): Promise<boolean> {
    return (await this.#runCommand(ref, { execute: "guest-fsfreeze-status" }, AGENT_TIMEOUT_S)).includes('"frozen"');
  }

  async unquiesce(ref: DomainRef, timeoutMs: number): Promise<boolean> {
    const thaw: AgentCall<{ filesystems: number }> = (by, dom, limits) =>
      by.call("DOMAIN_FSTHAW", { dom, mountpoints: [], flags: 0 }, limits);
    // A frozen guest must not wait for other guests. With the short timeout it thaws just the same, but its answer may be missed.
    const hasSlot = this.#slowThaws < LANE_SIZES["guest-thaw"];
    if (hasSlot) this.#slowThaws++;
    try {
      return (await (hasSlot ? this.#callSlowly(ref, "guest-thaw", timeoutMs, thaw) : this.#callAgent(ref, thaw))).filesystems > 0;
    } catch (error) {
      // An agent without these commands has quiesced nothing.
      if (error instanceof GuestAgentError && /has (been disabled|not been found)/.test(error.message)) return false;
      throw error;
    } finally {
      if (hasSlot) this.#slowThaws--;
    }
  }

  async run(ref: DomainRef, command: AgentCommand): Promise<unknown> {
    const answer = TRANSFERS.has(command.execute)
      ? this.#transferSlots.run(() => this.#runCommand(ref, command, TRANSFER_TIMEOUT_S))
      : this.#runCommand(ref, command, AGENT_TIMEOUT_S);
    return (tryParseJson(await answer.catch(explainRunFailure)) as { return?: unknown } | undefined)?.return;
  }

  /**
   * Asks the guest to power off or reboot. `frozen` includes a freeze or thaw that is under way. libvirt's own calls for this would hold
   * a thread until the guest has obeyed, for up to a minute.
   */
  async requestPowerChange(ref: DomainRef, mode: "powerdown" | "reboot"): Promise<"taken" | "frozen" | "not-taken"> {
    if (this.#busy.has(ref.vmId)) return "frozen";
    const ping = withTimeout(this.#runCommand(ref, { execute: "guest-ping" }, AGENT_TIMEOUT_S), PING_TIMEOUT_MS, "pinging a guest agent");
    const isAlive = await ping.then(() => true, ignore(ANY_OPERATIONAL, false));
    if (this.#busy.has(ref.vmId)) return "frozen";
    if (!isAlive) return "not-taken";
    const isTaken = await this.#runCommand(ref, { execute: "guest-shutdown", arguments: { mode } }, REFUSAL_TIMEOUT_S).then(
      () => true,
      (thrown: unknown) => thrown instanceof GuestAgentError && thrown.trouble === "silent",
    );
    if (isTaken) return "taken";
    return (await this.isQuiesced(ref).catch(ignore(ANY_OPERATIONAL, false))) ? "frozen" : "not-taken";
  }

  /** Returns the agent's answer as JSON. */
  async #runCommand(ref: DomainRef, command: object, timeout: number): Promise<string> {
    const dom = await this.#findConnected(ref);
    const args = { dom, cmd: JSON.stringify(command), timeout, flags: 0 };
    return (
      (await this.#lane.call("QEMU_DOMAIN_AGENT_COMMAND", args, { timeoutMs: timeout * 1_000 + HANDSHAKE_MS }).catch(rethrowAsGuestError))
        .result ?? ""
    );
  }

  async #callAgent<T>(ref: DomainRef, call: AgentCall<T>): Promise<T> {
    const dom = await this.#findConnected(ref);
    await this.#lane.call("DOMAIN_AGENT_SET_RESPONSE_TIMEOUT", { dom, timeout: AGENT_TIMEOUT_S, flags: 0 });
    return await call(this.#lane, dom).catch(rethrowAsGuestError);
  }

  async #callSlowly<T>(ref: DomainRef, name: "guest-freeze" | "guest-thaw", timeoutMs: number, call: AgentCall<T>): Promise<T> {
    const lane = this.#client.getLane(name);
    // To libvirt, 0 means not to wait at all.
    const timeout = Math.max(1, Math.ceil(timeoutMs / 1_000));
    this.#busy.add(ref.vmId);
    try {
      const dom = await this.#findConnected(ref, lane);
      await lane.call("DOMAIN_AGENT_SET_RESPONSE_TIMEOUT", { dom, timeout, flags: 0 });
      return await call(lane, dom, { timeoutMs: timeout * 1_000 + HANDSHAKE_MS }).catch(rethrowAsGuestError);
    } finally {
      this.#busy.delete(ref.vmId);
    }
  }

  async #findConnected(ref: DomainRef, lane = this.#lane): Promise<NonnullDomain> {
    const { dom } = await lane.call("DOMAIN_LOOKUP_BY_UUID", { uuid: uuidBytes(ref.vmId) });
    if (!nameHasMark(dom.name, processMark(ref))) throw noSuchDomain(ref);
    // libvirtd would log an error for every call to a missing agent.
    const { xml } = await lane.call("DOMAIN_GET_XML_DESC", { dom, flags: 0 });
    if (!xml.includes("name='org.qemu.guest_agent.0' state='connected'")) throw new GuestAgentError("absent");
    return dom;
  }
}

/** libvirt has no error codes for these. */
function explainRunFailure(thrown: unknown): never {
  const { message } = asRoostError(thrown);
  // A migration can cut a message in two. The error is then about its remains, and says nothing about this command.
  if (isRefusal(thrown) && /JSON|Malformed|Missing|monitor/.test(thrown.detail.split("'")[0]!))
    throw new GuestAgentError("silent", thrown.detail);
  if (message.includes("domain is not running")) throw precondition("guest-paused", "the guest is paused");
  if (!/Unable to encode message payload|No complete agent response found/.test(message)) throw thrown;
  const hint =
    "redirect the output to a file in the guest, and get that with `roost vm cp`; if the guest agent no longer responds, restart it";
  throw precondition("guest-answer-too-large", "the command has ended, but its output is too large for the hypervisor", hint);
}

function rethrowAsGuestError(thrown: unknown): never {
  throw toGuestAgentError(thrown) ?? thrown;
}

function filterKeyLines(keys: readonly string[], lines: readonly string[]): string[] {
  const wanted = new Set(keys.map((key) => key.split(" ")[1]));
  return lines.filter((line) => !line.startsWith("#") && line.split(/\s+/).some((word) => wanted.has(word)));
}

/** Returns null if the guest did not cause the error. */
function toGuestAgentError(thrown: unknown): GuestAgentError | null {
  const { cause } = asRoostError(thrown);
  if (!(cause instanceof LibvirtFailure)) return null;
  switch (cause.code) {
    case constants.VIR_ERR_AGENT_UNRESPONSIVE:
    case constants.VIR_ERR_AGENT_UNSYNCED:
    case AGENT_COMMAND_TIMEOUT:
      return new GuestAgentError(cause.message.includes("not connected") ? "absent" : "silent");
    case constants.VIR_ERR_INTERNAL_ERROR:
    case AGENT_COMMAND_FAILED:
      // This message comes from the guest, so it is untrusted.
      return new GuestAgentError(
        "refused",
        sanitizeForeign(cause.message.replace(/^.*?agent command '[\w-]+': /, "").slice(0, MAX_MESSAGE_LENGTH)),
      );
    default:
      return null;
  }
}
