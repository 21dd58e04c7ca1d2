/**
 * The control messages of a live migration, as JSON on one HTTP/2 stream on the API's TLS port. The end of the stream tells each agent that
 * its peer is gone. The guest's memory goes through a tunnel (agent/transfer).
 */
import type { Duplex } from "node:stream";
import { asRoostError, type ErrorInfo, RoostError, unavailable } from "../../base/errors.ts";
import { tryParseJson } from "../../base/failures.ts";
import { frameMessage, MessageReader } from "../../base/rpc/grpc-call.ts";
import { withTimeout } from "../../base/async/timeout.ts";
import type { Settings } from "../../model/settings.ts";
import type { Vm } from "../../model/vm/vm.ts";
import type { Tunnels } from "../transfer/transport.ts";
import type { BootFile } from "./boot-files.ts";
import type { LocalFile } from "./local-disks.ts";
import type { Flows } from "../../network/fabric.ts";

/** Looks like a gRPC method. Only nodes may call it. */
export const MIGRATION_METHOD = "/roost.agent.Migration/Immigrate";

/** Largest message: a definition and a cookie, or a console's last output, in base64. */
const MAX_MESSAGE_BYTES = 2 ** 20;
const MAX_QUEUED_MESSAGES = 16;

/** The messages of each side, in order. `over` and `failed` may come at any time. */
export type WireMessage =
  /** `streams`: how many parallel connections the source would like. */
  | { say: "offer"; vmId: string; generation: number; offer: string; streams: number; files: LocalFile[]; bootFiles: BootFile[] }
  /** `ticket` is for the hypervisor driver, and the tunnels are for the transport. */
  | { say: "ticket"; ticket: string; tunnel: string; diskTunnel?: string | undefined }
  /** With the last output on its serial console, the connections that its firewalls know, and how long it has been paused. */
  | { say: "receipt"; receipt: string; printed?: string; flows?: Flows; pausedMs?: number | undefined }
  | { say: "complete" }
  | { say: "failed"; fault: ErrorInfo };

/** What the other node is doing until it sends each message. */
const AWAITED = {
  offer: "the source to begin the migration",
  ticket: "the target to start the VM's process",
  receipt: "the source to send the VM",
  complete: "the target to load the VM",
};

export class MigrationWire {
  /** Aborted when either side closes the connection. */
  readonly closed: AbortSignal;
  readonly #stream: Duplex;
  readonly #closed = new AbortController();
  readonly #inbox: WireMessage[] = [];
  #peerFailure: Extract<WireMessage, { say: "failed" }> | null = null;
  #wake: () => void = () => {};

  constructor(stream: Duplex) {
    this.#stream = stream;
    this.closed = this.#closed.signal;
    const reader = new MessageReader(MAX_MESSAGE_BYTES);
    const lost = (reason: string): void => {
      if (this.closed.aborted) return;
      this.#closed.abort(unavailable("migration-stream-closed", reason));
      this.#wake();
    };
    stream.on("data", (chunk: Buffer) => {
      const messages = reader.push(chunk);
      if (!Array.isArray(messages)) return this.close(`the other node sent an invalid migration stream: ${messages.details}`);
      for (const message of messages) {
        const error = this.#onFrame(message);
        if (error !== null) return this.close(error);
      }
    });
    stream.on("error", (error: Error) => lost(`lost the connection to the other node: ${error.message}`));
    stream.once("close", () => lost("the other node closed the connection"));
    // If one direction has ended, the connection is useless. Both sides keep theirs open until the end.
    stream.once("end", () => lost("the other node closed the connection"));
  }

  send(word: WireMessage): void {
    if (!this.closed.aborted) this.#stream.write(frameMessage(Buffer.from(JSON.stringify(word))));
  }

  /** Returns the next message, which must be `expected`. Throws the peer's error, `unavailable` if it is gone, or `timeout`. */
  async receive<S extends keyof typeof AWAITED>(expected: S, limitMs: number, setting?: string): Promise<Extract<WireMessage, { say: S }>> {
    const word = await withTimeout(this.#next(), limitMs, {
      what: `waiting for ${AWAITED[expected]}`,
      ...(setting !== undefined && { setting }),
    });
    if (word.say === "failed") throw new RoostError(word.fault);
    if (word.say !== expected)
      throw new RoostError({ kind: "internal", reason: `expected "${expected}" from the other node, got "${word.say}"` });
    return word as Extract<WireMessage, { say: S }>;
  }

  /**
   * Ends a failed migration, and returns its cause for both nodes to report. If the other node has failed first, that is its error, and not the
   * closed connection that this one ran into.
   */
  fail(error: unknown, node: string): RoostError {
    const cause = this.#peerFailure?.fault ?? unavailable("migration-failed", `on ${node}: ${asRoostError(error).message}`).fault;
    this.send({ say: "failed", fault: cause });
    this.close();
    return new RoostError(cause);
  }

  close(reason = "closed by this node"): void {
    if (!this.closed.aborted) this.#closed.abort(unavailable("migration-stream-closed", reason));
    this.#wake();
    // Flush the last message. If the peer does not read it, the connection is destroyed.
    this.#stream.end();
    setTimeout(() => this.#stream.destroy(), 1_000).unref();
  }

  async #next(): Promise<WireMessage> {
    for (;;) {
      const word = this.#inbox.shift();
      if (word !== undefined) return word;
      if (this.closed.aborted) throw asRoostError(this.closed.reason);
      await new Promise<void>((resolve) => (this.#wake = resolve));
    }
  }

  #onFrame(message: Buffer): string | null {
    if (this.#inbox.length >= MAX_QUEUED_MESSAGES) return "the other node sent a message that is too long";
    const parsed = tryParseJson(message.toString());
    if (parsed === undefined) return "the other node sent a malformed message";
    const word = parsed as WireMessage;
    if (word?.say === "failed") this.#peerFailure = word;
    this.#inbox.push(word);
    this.#wake();
    return null;
  }
}

/** Smaller guests are copied within seconds over one connection. */
const MIN_PARALLEL_MIB = 4_096;

/** How many connections this node would use for a VM's memory. */
export function chooseStreams(settings: Settings, vm: Vm, { maxStreams }: Pick<Tunnels, "maxStreams">): number {
  return settings["vm.migrateStreams"] || (vm.definition.memoryMib >= MIN_PARALLEL_MIB ? maxStreams : 1);
}
