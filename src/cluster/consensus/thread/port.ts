/**
 * Passes messages between main thread and consensus thread. Cloning a view of bytes also clones its whole buffer, and every cloned object
 * and array costs time. So the frequent messages (proposals one way, committed entries the other) travel as one block of memory that is
 * transferred, not cloned: numbers first, then the byte arrays one after another.
 */
import type { Membership } from "../../../model/cluster/membership.ts";
import type { CommittedEntry, FromConsensus, ToConsensus } from "./protocol.ts";

/** A header of 64-bit floats (part count, number count, each part's end offset or -1 for null, the numbers), followed by the parts. */
type Block = ArrayBuffer;

/** Memberships change seldom, so they are not packed: a batch that has one travels as an object with its block. */
interface ApplyWithMemberships {
  kind: "apply-with";
  block: Block;
  memberships: { at: number; membership: Membership }[];
}

/** A `MessagePort` or a `Worker`. */
interface Port {
  postMessage(message: unknown, transfer: ArrayBuffer[]): void;
  on<Message>(event: "message", listener: (message: Message) => void): unknown;
}

/** The main thread's end. */
export interface ConsensusPort {
  postMessage(message: ToConsensus, transfer?: ArrayBuffer[]): void;
  on(event: "message", listener: (message: FromConsensus) => void): unknown;
}

export function consensusPort(worker: Port): ConsensusPort {
  return {
    postMessage(message, transfer = []) {
      if (message.kind !== "propose") return worker.postMessage(message, transfer);
      const block = pack(message.data, [message.applied]);
      worker.postMessage(block, [block]);
    },
    on: (event, listener) =>
      worker.on(event, (message: FromConsensus | Block | ApplyWithMemberships) => {
        if (message instanceof ArrayBuffer) listener(unpackApply(message));
        else if (message.kind === "apply-with") listener(unpackApply(message.block, message.memberships));
        else listener(message);
      }),
  };
}

/** The consensus thread's end. */
export function mainPort(port: Port): { post(message: FromConsensus): void; onMessage(listener: (message: ToConsensus) => void): void } {
  return {
    post(message) {
      if (message.kind !== "apply") return port.postMessage(message, []);
      const block = packApply(message.batch, message.entries);
      const memberships = message.entries.flatMap(({ membership }, at) => (membership === null ? [] : [{ at, membership }]));
      if (memberships.length === 0) port.postMessage(block, [block]);
      else port.postMessage({ kind: "apply-with", block, memberships } satisfies ApplyWithMemberships, [block]);
    },
    onMessage: (listener) =>
      void port.on("message", (message: ToConsensus | Block) => {
        if (!(message instanceof ArrayBuffer)) return listener(message);
        const { parts, numbers } = unpack(message);
        listener({ kind: "propose", data: parts.filter((part) => part !== null), applied: numbers[0]! });
      }),
  };
}

/** The block's numbers: the batch, the first entry's index (the others follow without a gap), and each entry's term. */
function packApply(batch: number, entries: readonly CommittedEntry[]): Block {
  const numbers = [batch, entries[0]?.index ?? 0];
  for (const { term } of entries) numbers.push(term);
  return pack(
    entries.map(({ data }) => data),
    numbers,
  );
}

function unpackApply(block: Block, memberships: ApplyWithMemberships["memberships"] = []): FromConsensus & { kind: "apply" } {
  const { parts, numbers } = unpack(block);
  const firstIndex = toSmallInt(numbers[1]!);
  const entries: CommittedEntry[] = parts.map((data, i) => ({
    index: firstIndex + i,
    term: toSmallInt(numbers[2 + i]!),
    data,
    membership: null,
  }));
  for (const { at, membership } of memberships) entries[at]!.membership = membership;
  return { kind: "apply", batch: numbers[0]!, entries };
}

/**
 * Returns the same number, unboxed if it fits into 32 bits. V8 boxes every number that it reads from an array of floats. And if one object
 * has a boxed number in a field, V8 boxes that field in all objects of the same shape, such as all rows that remember their index.
 */
function toSmallInt(number: number): number {
  const whole = number | 0;
  return whole === number ? whole : number;
}

const NUMBER_BYTES = 8;

function pack(parts: readonly (Uint8Array | null)[], numbers: readonly number[]): Block {
  const headLength = 2 + parts.length + numbers.length;
  let size = headLength * NUMBER_BYTES;
  for (const part of parts) size += part?.length ?? 0;
  const block = new ArrayBuffer(size);
  const bytes = new Uint8Array(block);
  const head = new Float64Array(block, 0, headLength);
  head[0] = parts.length;
  head[1] = numbers.length;
  let at = headLength * NUMBER_BYTES;
  for (const [i, part] of parts.entries()) {
    if (part !== null) bytes.set(part, at);
    at += part?.length ?? 0;
    head[2 + i] = part === null ? -1 : at;
  }
  head.set(numbers, 2 + parts.length);
  return block;
}

/** The parts are views into the block. */
function unpack(block: Block): { parts: (Uint8Array | null)[]; numbers: Float64Array } {
  const [partCount = 0, numberCount = 0] = new Float64Array(block, 0, 2);
  const head = new Float64Array(block, 0, 2 + partCount + numberCount);
  let at = head.byteLength;
  const parts: (Uint8Array | null)[] = [];
  for (let i = 0; i < partCount; i++) {
    const end = head[2 + i]!;
    parts.push(end === -1 ? null : new Uint8Array(block, at, end - at));
    if (end !== -1) at = end;
  }
  return { parts, numbers: head.subarray(2 + partCount) };
}
