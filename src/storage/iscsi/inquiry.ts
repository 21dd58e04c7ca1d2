/**
 * Reads a LUN's identifiers: just enough of an iSCSI initiator (RFC 7143) to log in and send one INQUIRY. QEMU does not report them, and
 * libiscsi's `iscsi-inq` prints binary ones as C strings.
 */
import { createHash, randomBytes } from "node:crypto";
import { on, once } from "node:events";
import { connect, type Socket } from "node:net";
import { asRoostError, RoostError, unavailable } from "../../base/errors.ts";

export interface LunAddress {
  host: string;
  port: number;
  target: string;
  lun: number;
  initiator: string;
  chap?: { user: string; password: string };
}

const HEADER_BYTES = 48;
const MAX_DATA_BYTES = 8_192;
const OPCODE = { command: 0x01, login: 0x43, logout: 0x46, response: 0x21, loginResponse: 0x23, dataIn: 0x25 } as const;
const STAGE = { security: 0, operational: 1, fullFeature: 3 } as const;
const TRANSIT = 0x80;
const DEVICE_IDENTIFICATION_PAGE = 0x83;
const MAX_ROUNDS = 4;

/** Returns identifiers such as `naa.600a0980…`, sorted. @throws RoostError `unavailable` or `timeout` */
export async function readLunIds(address: LunAddress, timeoutMs: number): Promise<string[]> {
  const signal = AbortSignal.timeout(timeoutMs);
  const what = `reading the identifier of the LUN at ${address.host}`;
  try {
    const ids = parseDesignators(await inquire(address, signal, MAX_ROUNDS));
    if (ids.length === 0) throw new Error("it reports none");
    return ids;
  } catch (thrown) {
    throw signal.aborted
      ? new RoostError({ kind: "timeout", what, afterMs: timeoutMs })
      : unavailable("iscsi-failed", `${what} failed: ${asRoostError(thrown).message}`);
  }
}

async function inquire(address: LunAddress, signal: AbortSignal, redirects: number): Promise<Buffer> {
  const socket = connect({ host: address.host, port: address.port, signal });
  // `receive` reports errors. One that arrives after the answer does not matter.
  socket.on("error", () => {});
  try {
    await once(socket, "connect");
    const session = new Session(socket);
    const portal = await session.logIn(address);
    if (portal === null) return await session.readPage(address.lun).finally(() => session.logOut());
    const [, host = "", port = "3260"] = /^\[?(.*?)\]?(?::(\d+))?(?:,\d+)?$/.exec(portal) ?? [];
    if (redirects === 0) throw new Error("the target keeps redirecting the login");
    return await inquire({ ...address, host, port: Number(port) }, signal, redirects - 1);
  } finally {
    socket.destroySoon();
  }
}

interface Pdu {
  header: Buffer;
  data: Buffer;
}

class Session {
  readonly #socket: Socket;
  readonly #chunks: AsyncIterator<Buffer[]>;
  /** Random, because a login with the ISID of a running VM would end that VM's session. */
  readonly #isid = Buffer.concat([Buffer.of(0x80), randomBytes(5)]);
  #buffered = Buffer.alloc(0);
  #commandNumber = 1;
  #statusNumber = 0;

  constructor(socket: Socket) {
    this.#socket = socket;
    this.#chunks = on(socket, "data", { close: ["close"] });
  }

  /** Returns the address that the target redirects to, or null once it is logged in. */
  async logIn({ initiator, target, chap }: LunAddress): Promise<string | null> {
    let stage: number = STAGE.security;
    let keys: Record<string, string> = {
      InitiatorName: initiator,
      TargetName: target,
      SessionType: "Normal",
      AuthMethod: chap ? "CHAP,None" : "None",
    };
    let canTransit = chap === undefined;
    for (let round = 0; round < 2 * MAX_ROUNDS; round++) {
      const next = stage === STAGE.security ? STAGE.operational : STAGE.fullFeature;
      const request = this.#newHeader(OPCODE.login, (stage << 2) | (canTransit ? TRANSIT | next : 0));
      this.#isid.copy(request, 8);
      this.#send(
        request,
        Buffer.from(
          Object.entries(keys)
            .map(([key, value]) => `${key}=${value}\0`)
            .join(""),
        ),
      );
      const { header, data } = await this.#receive([OPCODE.loginResponse]);
      const reply = new Map(
        data
          .toString()
          .split("\0")
          .map((pair) => [pair.split("=")[0], pair.slice(pair.indexOf("=") + 1)]),
      );
      if (header[36] === 1) return reply.get("TargetAddress") ?? "";
      if (header[36] !== 0) throw new Error(`the target refused the login with status 0x${header.toString("hex", 36, 38)}`);
      const hasMoved = (header.readUInt8(1) & TRANSIT) !== 0;
      if (hasMoved) stage = header.readUInt8(1) & 3;
      if (stage === STAGE.fullFeature) return null;
      canTransit = reply.get("AuthMethod") !== "CHAP";
      if (hasMoved) keys = { HeaderDigest: "None", DataDigest: "None" };
      else if (!canTransit) keys = { CHAP_A: "5" };
      else keys = chap !== undefined && reply.has("CHAP_C") ? answerChallenge(reply, chap) : {};
    }
    throw new Error("the login does not finish");
  }

  async readPage(lun: number): Promise<Buffer> {
    // Final, read, simple task.
    const request = this.#newHeader(OPCODE.command, 0xc1);
    // The same encoding as QEMU's libiscsi, so that both mean the same LUN.
    request.writeUInt16BE(lun, 8);
    request.writeUInt32BE(MAX_DATA_BYTES, 20);
    Buffer.of(0x12, 1, DEVICE_IDENTIFICATION_PAGE, MAX_DATA_BYTES >> 8, 0).copy(request, 32);
    this.#send(request, Buffer.alloc(0));
    this.#commandNumber++;
    for (let page = Buffer.alloc(0); page.length <= MAX_DATA_BYTES;) {
      const { header, data } = await this.#receive([OPCODE.dataIn, OPCODE.response]);
      const isData = (header.readUInt8(0) & 0x3f) === OPCODE.dataIn;
      if (isData) page = Buffer.concat([page, data]);
      if (isData && (header.readUInt8(1) & 1) === 0) continue;
      // The top bits of the first byte say that nothing is mapped at this number.
      if (header[3] !== 0 || page[1] !== DEVICE_IDENTIFICATION_PAGE || page.readUInt8(0) >> 5 !== 0)
        throw new Error(`the target has no LUN ${lun}`);
      return page;
    }
    throw new Error("the target sent too much data");
  }

  logOut(): void {
    this.#send(this.#newHeader(OPCODE.logout, 0x80), Buffer.alloc(0));
  }

  #newHeader(opcode: number, flags: number): Buffer {
    const header = Buffer.alloc(HEADER_BYTES);
    header.set([opcode, flags]);
    header.writeUInt32BE(this.#commandNumber, 16);
    header.writeUInt32BE(this.#commandNumber, 24);
    header.writeUInt32BE(this.#statusNumber, 28);
    return header;
  }

  #send(header: Buffer, data: Buffer): void {
    header.writeUIntBE(data.length, 5, 3);
    this.#socket.write(Buffer.concat([header, data, Buffer.alloc(-data.length & 3)]));
  }

  /** Skips other messages, such as pings. */
  async #receive(opcodes: readonly number[]): Promise<Pdu> {
    for (;;) {
      const header = await this.#read(HEADER_BYTES);
      const extraBytes = 4 * header.readUInt8(4);
      const length = header.readUIntBE(5, 3);
      if (length > MAX_DATA_BYTES) throw new Error("the target sent too much data");
      const data = (await this.#read(extraBytes + length + (-length & 3))).subarray(extraBytes, extraBytes + length);
      if (!opcodes.includes(header.readUInt8(0) & 0x3f)) continue;
      this.#statusNumber = (header.readUInt32BE(24) + 1) >>> 0;
      return { header, data };
    }
  }

  async #read(length: number): Promise<Buffer> {
    while (this.#buffered.length < length) {
      const next = await this.#chunks.next();
      if (next.done === true) throw new Error("the target closed the connection");
      this.#buffered = Buffer.concat([this.#buffered, ...next.value]);
    }
    const bytes = this.#buffered.subarray(0, length);
    this.#buffered = this.#buffered.subarray(length);
    return bytes;
  }
}

function answerChallenge(
  reply: ReadonlyMap<string | undefined, string>,
  { user, password }: NonNullable<LunAddress["chap"]>,
): Record<string, string> {
  const text = reply.get("CHAP_C") ?? "";
  const challenge = Buffer.from(text.slice(2), /^0b/i.test(text) ? "base64" : "hex");
  const digest = createHash("md5")
    .update(Buffer.of(Number(reply.get("CHAP_I"))))
    .update(password)
    .update(challenge)
    .digest("hex");
  return { CHAP_N: user, CHAP_R: `0x${digest}` };
}

/** The designator types that name a volume (SPC-4, 7.8.6), with the prefixes of Linux's `wwid`. */
const PREFIXES: Readonly<Record<number, string>> = { 1: "t10.", 2: "eui.", 3: "naa.", 8: "", 10: "uuid." };
const MAX_IDS = 8;

function parseDesignators(page: Buffer): string[] {
  const ids = new Set<string>();
  for (let at = 4; at + 4 <= page.length; at += 4 + page.readUInt8(at + 3)) {
    const value = page.subarray(at + 4, at + 4 + page.readUInt8(at + 3));
    // Other associations name the port or the whole array, which differ between paths.
    const prefix = (page.readUInt8(at + 1) & 0x30) === 0 ? PREFIXES[page.readUInt8(at + 1) & 0x0f] : undefined;
    const isBinary = (page.readUInt8(at) & 0x0f) === 1;
    const text = isBinary ? value.toString("hex") : (value.toString("latin1").match(/[\w.:-]+/g) ?? []).join("_");
    if (prefix !== undefined && text !== "") ids.add(prefix + text);
  }
  return [...ids].toSorted().slice(0, MAX_IDS);
}
