/** Serves libvirt's RPC protocol on standard input and output, one call at a time. */
import { appendFileSync, statSync } from "node:fs";
import { asRoostError, type ErrorInfo, invalid } from "../../base/errors.ts";
import { ignoring } from "../../base/failures.ts";
import { sanitize } from "../../base/text/sanitize.ts";
import type { Session } from "../../cli/client/session.ts";
import { LibvirtFailure } from "../../hypervisor/libvirt/rpc/errors.ts";
import { encodeFrame, type Frame, FrameError, FrameReader } from "../../hypervisor/libvirt/rpc/framing.ts";
import { calls, constants, type NetMessageError, schema } from "../../hypervisor/libvirt/rpc/protocol.gen.ts";
import { decode, encode, XdrError } from "../../hypervisor/libvirt/rpc/xdr.ts";
import { PROCEDURE_NAMES } from "./procedure-names.gen.ts";
import { PROCEDURES } from "./procedures.ts";

const VIR_FROM_REMOTE = 13;
const VIR_ERR_ERROR = 2;

/** Never VIR_ERR_NO_SUPPORT or VIR_ERR_INVALID_ARG, after which virsh retries with older calls that lack the flags. */
const ERROR_CODES: Partial<Record<ErrorInfo["kind"], number>> = {
  invalid: constants.VIR_ERR_CONFIG_UNSUPPORTED,
  unsupported: constants.VIR_ERR_OPERATION_UNSUPPORTED,
  precondition: constants.VIR_ERR_OPERATION_INVALID,
  denied: constants.VIR_ERR_ACCESS_DENIED,
  timeout: constants.VIR_ERR_OPERATION_TIMEOUT,
};

export async function serveLibvirt(caller: Session, warningsPath?: string): Promise<void> {
  const { raw } = caller.io;
  const warnings = warningsPath === undefined ? undefined : openWarnings(warningsPath);
  const session = warnings === undefined ? caller : { ...caller, io: { ...caller.io, err: warnings.write } };
  const reader = new FrameReader();
  try {
    for await (const chunk of raw.input())
      for (const frame of reader.push(chunk)) {
        // Keepalive messages and stream data have no reply.
        if (frame.type !== constants.VIR_NET_CALL && frame.type !== constants.VIR_NET_CALL_WITH_FDS) continue;
        // libvirt ends this process as soon as it has the reply.
        if (frame.procedure === calls.CONNECT_CLOSE.number) warnings?.flush();
        const result = await answer(session, frame).then(
          (payload) => ({ status: constants.VIR_NET_OK, payload }),
          (thrown: unknown) => ({ status: constants.VIR_NET_ERROR, payload: encodeError(thrown) }),
        );
        await raw.write(encodeFrame({ ...frame, type: constants.VIR_NET_REPLY, ...result }));
      }
  } catch (thrown) {
    throw thrown instanceof FrameError ? invalid("", `the input is not libvirt's protocol: ${thrown.message}`) : thrown;
  } finally {
    warnings?.flush();
  }
}

/**
 * Opens the standard error of virsh by its path. In a regular file, virsh keeps its own offset, and would write over what is appended meanwhile. So
 * there, the warnings wait until the connection closes.
 */
function openWarnings(path: string): { write: (text: string) => void; flush: () => void } {
  // A socket cannot be opened by its path, and a pipe may have no reader.
  const append = (text: string): void => ignoring(["ENXIO", "EACCES", "ENOENT", "EPIPE"], () => appendFileSync(path, text));
  const isFile = ignoring(["EACCES", "ENOENT"], () => statSync(path).isFile()) === true;
  const held: string[] = [];
  return {
    write: (text) => (isFile ? void held.push(text) : append(text)),
    flush: () => held.splice(0).forEach(append),
  };
}

async function answer(session: Session, { program, version, procedure, payload }: Frame): Promise<Uint8Array> {
  const isRemote = program === constants.REMOTE_PROGRAM && version === constants.REMOTE_PROTOCOL_VERSION;
  const name = (isRemote ? PROCEDURE_NAMES[procedure] : undefined) ?? `${procedure} of program ${program}`;
  if (!Object.hasOwn(PROCEDURES, name))
    throw new LibvirtFailure(constants.VIR_ERR_NO_SUPPORT, 0, `the libvirt call ${name} is not supported by roost`);
  const { args, ret } = calls[name as keyof typeof calls];
  const run = PROCEDURES[name as keyof typeof calls] as (session: Session, args: unknown) => unknown;
  const result = await run(session, args === null ? null : decode(schema, ["struct", args], payload));
  return ret === null ? new Uint8Array() : encode(schema, ["struct", ret], result);
}

function encodeError(thrown: unknown): Uint8Array {
  const { code, message } = toFailure(thrown);
  const unused = { dom: null, str1: null, str2: null, str3: null, int1: 0, int2: 0, net: null };
  // The message may quote input of any length.
  const error: NetMessageError = {
    code,
    domain: VIR_FROM_REMOTE,
    level: VIR_ERR_ERROR,
    message: sanitize(message.slice(0, 4096)),
    ...unused,
  };
  return encode(schema, ["struct", "NetMessageError"], error);
}

function toFailure(thrown: unknown): { code: number; message: string } {
  if (thrown instanceof LibvirtFailure) return thrown;
  if (thrown instanceof XdrError) return { code: constants.VIR_ERR_RPC, message: thrown.message };
  const { fault, message, hint } = asRoostError(thrown);
  const other = fault.kind === "internal" ? constants.VIR_ERR_INTERNAL_ERROR : constants.VIR_ERR_OPERATION_FAILED;
  return { code: ERROR_CODES[fault.kind] ?? other, message: hint === undefined ? message : `${message}; ${hint}` };
}
