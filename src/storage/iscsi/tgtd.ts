/**
 * Controls tgtd through its management socket. `tgtadm` is not used, because it takes CHAP passwords as arguments, which all users of the host can
 * read. A request is `struct tgtadm_req` from tgt's tgtadm.h, followed by its parameters as text.
 */
import { randomInt } from "node:crypto";
import { sleep } from "../../base/async/timeout.ts";
import { RoostError, unavailable } from "../../base/errors.ts";
import { connectSocket } from "../../base/files/runtime-dirs.ts";

const MODES = { target: 1, lun: 2, portal: 3, connection: 6, account: 7 };
const OPERATIONS = { new: 0, delete: 1, show: 2, bind: 3, update: 5 };
const ERRORS = { noTarget: 4, noSession: 6, noConnection: 7, userExists: 14, targetActive: 19, lunActive: 20 };
const HEADER_BYTES = 120;
const TIMEOUT_MS = 8_000;
const POLL_MS = 10;

/** LUN 0 is the controller. */
export const DATA_LUN = 1;

/** tgt's defaults need a round trip and many packets for each large write. */
const SESSION_PARAMETERS = ["MaxRecvDataSegmentLength=262144", "FirstBurstLength=262144", "InitialR2T=No"];

export interface TargetSpec {
  name: string;
  /** tgt's parameters for the LUN's backing store, and for the LUN. */
  store: readonly string[];
  attributes: readonly string[];
  user: string;
  password: string;
}

export interface TargetStatus {
  id: number;
  name: string;
  /** It admits an initiator. False if its creation or deletion was interrupted. */
  isOpen: boolean;
  isConnected: boolean;
  /** Null unless its LUN is a file. */
  path: string | null;
}

interface Request {
  target?: number;
  lun?: number;
  session?: number;
  connection?: number;
  text?: string;
  /** Errors to return instead of throwing. */
  allow?: readonly number[];
}

export class Tgtd {
  readonly #socketPath: string;

  /** @param socketPrefix tgtd's `TGT_IPC_SOCKET` */
  constructor(socketPrefix: string) {
    this.#socketPath = `${socketPrefix}.0`;
  }

  /** Null if tgtd is not running. An initiator's alias can add false entries, but cannot hide a real one or learn its ID. */
  async listTargets(): Promise<TargetStatus[] | null> {
    const shown = await this.#call("target", "show").catch((error: unknown) => {
      if (error instanceof NotRunningError) return null;
      throw error;
    });
    if (shown === null) return null;
    return shown.text.split(/^(?=Target \d)/m).flatMap((section) => {
      const [, id, name] = /^Target (\d{1,10}): (\S+)/.exec(section) ?? [];
      if (name === undefined || Number(id) >= 2 ** 31) return [];
      const isOpen = /^ +State: ready$/m.test(section) && /ACL information:\n +\S/.test(section);
      const path = /^ +Backing store path: (\/.*)$/m.exec(section)?.[1] ?? null;
      return { id: Number(id), name, isOpen, isConnected: /I_T nexus: /.test(section), path };
    });
  }

  /** Creates a target that admits nobody yet, and returns its ID. */
  async createTarget({ name, store, attributes, user, password }: TargetSpec): Promise<number> {
    // A login that is in progress refers to the ID, so it must not be reused.
    const target = randomInt(1, 2 ** 31);
    await this.#call("target", "new", { target, text: `targetname=${name}` });
    for (const text of SESSION_PARAMETERS) await this.#call("target", "update", { target, text });
    await this.#call("lun", "new", { target, lun: DATA_LUN, text: store.join(",") });
    await this.#call("lun", "update", { target, lun: DATA_LUN, text: attributes.join(",") });
    await this.#call("account", "new", { text: `user=${user},password=${password}`, allow: [ERRORS.userExists] });
    await this.#call("account", "bind", { target, text: `user=${user}` });
    return target;
  }

  async admit(target: number, initiator: string, portal: string): Promise<void> {
    const { text } = await this.#call("portal", "show");
    if (!text.includes(`Portal: ${portal},`))
      await this.#call("portal", "new", { text: `portal=${portal}` }).catch((cause: unknown) => {
        throw unavailable(
          "iscsi-failed",
          `tgtd cannot listen on ${portal}`,
          "check that this node has the address, and that the port is free",
          { cause },
        );
      });
    await this.#call("target", "bind", { target, text: `initiator-name=${initiator}` });
  }

  /** Resolves once the target is gone. tgtd refuses to delete it until the last write in flight has completed. */
  async deleteTarget(target: number): Promise<void> {
    const { noTarget, noSession, noConnection, targetActive, lunActive } = ERRORS;
    if ((await this.#call("target", "update", { target, text: "state=offline", allow: [noTarget] })).error !== 0) return;
    for (const deadlineMs = performance.now() + TIMEOUT_MS; performance.now() < deadlineMs; await sleep(POLL_MS)) {
      const { text } = await this.#call("connection", "show", { target });
      for (const [, session, rest = ""] of text.matchAll(/^Session: (\d+)\n((?: .*\n)*)/gm))
        for (const [, connection] of rest.matchAll(/Connection: (\d+)/g)) {
          const ids = { target, session: Number(session), connection: Number(connection) };
          await this.#call("connection", "delete", { ...ids, allow: [noSession, noConnection] });
        }
      if ((await this.#call("target", "delete", { target, allow: [targetActive, lunActive] })).error === 0) return;
    }
    throw new RoostError({ kind: "timeout", what: "waiting for a LUN's writes in flight", afterMs: TIMEOUT_MS });
  }

  async #call(
    mode: keyof typeof MODES,
    operation: keyof typeof OPERATIONS,
    request: Request = {},
  ): Promise<{ error: number; text: string }> {
    const { target = -1, lun = 0, session = 0, connection = 0, text, allow = [] } = request;
    const message = Buffer.concat([Buffer.alloc(HEADER_BYTES), Buffer.from(text === undefined ? "" : `${text}\0`)]);
    message.writeUInt32LE(MODES[mode], 0);
    message.writeUInt32LE(OPERATIONS[operation], 4);
    message.write("iscsi", 8);
    message.writeUInt32LE(message.length, 72);
    message.writeInt32LE(target, 76);
    message.writeUInt32LE(session, 80);
    message.writeUInt32LE(lun, 88);
    message.writeUInt32LE(connection, 96);
    const response = await exchange(this.#socketPath, message);
    const error = response.readUInt32LE(0);
    if (error !== 0 && !allow.includes(error))
      throw unavailable("iscsi-failed", `tgtd refused the request "${mode} ${operation}" with error ${error}`);
    return { error, text: response.toString("latin1", 8) };
  }
}

class NotRunningError extends RoostError {}

/** The response starts with its error code and its length. */
function exchange(socketPath: string, message: Buffer): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    let received = Buffer.alloc(0);
    const socket = connectSocket(socketPath).setTimeout(TIMEOUT_MS);
    socket.write(message);
    socket.on("data", (chunk: Buffer) => {
      received = Buffer.concat([received, chunk]);
      if (received.length < 8 || received.length < received.readUInt32LE(4)) return;
      resolve(received);
      socket.destroy();
    });
    socket.on("timeout", () => {
      reject(new RoostError({ kind: "timeout", what: "a request to tgtd", afterMs: TIMEOUT_MS }));
      socket.destroy();
    });
    socket.on("error", ({ code }: NodeJS.ErrnoException) => {
      if (code === "ENOENT" || code === "ECONNREFUSED")
        reject(new NotRunningError({ kind: "unavailable", code: "iscsi-failed", reason: "tgtd is not running" }));
    });
    socket.on("close", () => reject(unavailable("iscsi-failed", "tgtd closed its management connection")));
  });
}
