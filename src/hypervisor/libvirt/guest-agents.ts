/**
 * QEMU guest agents, over a dedicated libvirt connection. libvirtd handles 5 calls per connection at a time, with 20 threads in total. So
 * unresponsive guests cannot block the driver's own calls, and leave threads for the keeper.
 */
import { asRoostError } from "../../base/errors.ts";
import { settled } from "../../base/failures.ts";
import { sanitize } from "../../base/text/sanitize.ts";
import type { GuestAddress } from "../../model/vm/records.ts";
import type { DomainRef } from "../driver.ts";
import { GuestAgentError, type GuestAgents } from "../guest-agents.ts";
import { noSuchDomain } from "../driver-helpers.ts";
import type { LibvirtClient } from "./rpc/client.ts";
import { Connection } from "./rpc/connection.ts";
import { LibvirtFailure } from "./rpc/errors.ts";
import { nameHasMark, processMark, uuidBytes } from "./domain-mark.ts";
import { constants, type NonnullDomain } from "./rpc/protocol.gen.ts";

/** Without this, libvirt waits forever. */
const AGENT_TIMEOUT_S = 3;
/** libvirt waits twice per call: for the sync handshake, and for the response. */
const CALL_TIMEOUT_MS = 10_000;
const MAX_MESSAGE_LENGTH = 200;
/** Codes of libvirt 11.2 and later (virterror.h). */
const AGENT_COMMAND_TIMEOUT = 112;
const AGENT_COMMAND_FAILED = 113;

export class LibvirtGuestAgents implements GuestAgents {
  readonly #client: Pick<LibvirtClient, "socketPath" | "options">;
  #connection: Promise<Connection> | null = null;

  /** @param client provides the daemon's address */
  constructor(client: Pick<LibvirtClient, "socketPath" | "options">) {
    this.#client = client;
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

  async quiesce(ref: DomainRef): Promise<void> {
    await this.#callAgent(ref, (by, dom) => by.call("DOMAIN_FSFREEZE", { dom, mountpoints: [], flags: 0 }));
  }

  async isQuiesced(ref: DomainRef): Promise<boolean> {
    const args = { cmd: JSON.stringify({ execute: "guest-fsfreeze-status" }), timeout: AGENT_TIMEOUT_S, flags: 0 };
    const { result } = await this.#callAgent(ref, (by, dom) => by.call("QEMU_DOMAIN_AGENT_COMMAND", { dom, ...args }));
    return result?.includes('"frozen"') === true;
  }

  async unquiesce(ref: DomainRef): Promise<boolean> {
    try {
      const { filesystems } = await this.#callAgent(ref, (by, dom) => by.call("DOMAIN_FSTHAW", { dom, mountpoints: [], flags: 0 }));
      return filesystems > 0;
    } catch (error) {
      // An agent without these commands has quiesced nothing.
      if (error instanceof GuestAgentError && /has (been disabled|not been found)/.test(error.message)) return false;
      throw error;
    }
  }

  async close(): Promise<void> {
    await (await settled(this.#connection))?.close();
  }

  async #callAgent<T>(ref: DomainRef, call: (by: Connection, dom: NonnullDomain) => Promise<T>): Promise<T> {
    const connection = await this.#connect();
    const { dom } = await connection.call("DOMAIN_LOOKUP_BY_UUID", { uuid: uuidBytes(ref.vmId) });
    if (!nameHasMark(dom.name, processMark(ref))) throw noSuchDomain(ref);
    // libvirtd would log an error for every call to a missing agent.
    const { xml } = await connection.call("DOMAIN_GET_XML_DESC", { dom, flags: 0 });
    if (!xml.includes("name='org.qemu.guest_agent.0' state='connected'")) throw new GuestAgentError("absent");
    await connection.call("DOMAIN_AGENT_SET_RESPONSE_TIMEOUT", { dom, timeout: AGENT_TIMEOUT_S, flags: 0 });
    return await call(connection, dom).catch((thrown: unknown) => {
      throw toGuestAgentError(thrown) ?? thrown;
    });
  }

  #connect(): Promise<Connection> {
    if (this.#connection !== null) return this.#connection;
    const { socketPath, options } = this.#client;
    const onClose = (): void => void (this.#connection = null);
    // While 5 calls are waiting for guests, the daemon does not read pings.
    const keepalive = { intervalMs: 60_000, count: 2 };
    this.#connection = Connection.open(
      { socketPath, uri: options.uri, callTimeoutMs: CALL_TIMEOUT_MS, keepalive, onClose },
      options.connectTimeoutMs,
    );
    return this.#connection.catch((error: unknown) => {
      onClose();
      throw error;
    });
  }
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
        sanitize(cause.message.replace(/^.*?agent command '[\w-]+': /, "").slice(0, MAX_MESSAGE_LENGTH)),
      );
    default:
      return null;
  }
}
