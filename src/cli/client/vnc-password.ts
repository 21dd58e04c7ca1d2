/** Puts VNC authentication (RFC 6143, section 7.2.2) in front of a VM's display, which has none because only roost can reach it. */
import { createCipheriv, randomBytes, timingSafeEqual } from "node:crypto";
import { once } from "node:events";
import type { Duplex } from "node:stream";
import { unavailable } from "../../base/errors.ts";

const VERSION = "RFB 003.008\n";
const SECURITY = { none: 1, password: 2 } as const;
const CHALLENGE_BYTES = 16;
/** Every viewer encrypts its password files with this key. */
const FILE_KEY = Buffer.from([23, 82, 107, 6, 35, 78, 88, 7]);

/** The protocol uses only eight characters. */
export function newVncPassword(): string {
  return randomBytes(6).toString("base64url");
}

/** For `vncviewer -passwd`. */
export function encodePasswordFile(password: string): Buffer {
  return encryptDes(FILE_KEY, Buffer.from(password));
}

/** VNC reverses the bits of each key byte. OpenSSL has single DES only as triple DES with three equal keys. */
function encryptDes(key: Buffer, data: Buffer): Buffer {
  const reversed = key.map((byte) => Number.parseInt(byte.toString(2).padStart(8, "0").split("").toReversed().join(""), 2));
  return createCipheriv("des-ede3-ecb", Buffer.concat([reversed, reversed, reversed]), null)
    .setAutoPadding(false)
    .update(data);
}

/** Runs the server's side of the handshake. Returns false if the viewer does not know the password. */
export async function authenticateViewer(viewer: Duplex, password: string, signal: AbortSignal): Promise<boolean> {
  viewer.write(VERSION);
  const version = String(await readBytes(viewer, VERSION.length, signal));
  if (!/^RFB \d{3}\.\d{3}\n$/.test(version)) return false;
  // In version 3.3, which stands for all unknown ones, the server chooses.
  if (version === VERSION || version === "RFB 003.007\n") {
    viewer.write(Buffer.of(1, SECURITY.password));
    if ((await readBytes(viewer, 1, signal))[0] !== SECURITY.password) return false;
  } else viewer.write(encodeUint32(SECURITY.password));
  const challenge = randomBytes(CHALLENGE_BYTES);
  viewer.write(challenge);
  const isRight = timingSafeEqual(await readBytes(viewer, CHALLENGE_BYTES, signal), encryptDes(Buffer.from(password), challenge));
  viewer.write(encodeUint32(isRight ? 0 : 1));
  const reason = Buffer.from("wrong password");
  if (!isRight && version === VERSION) viewer.write(Buffer.concat([encodeUint32(reason.length), reason]));
  return isRight;
}

/** Runs the viewer's side of the handshake, after which both connections are at the same point of the protocol. */
export async function greetDisplay(display: Duplex, signal: AbortSignal): Promise<void> {
  await readBytes(display, VERSION.length, signal);
  display.write(VERSION);
  const [count = 0] = await readBytes(display, 1, signal);
  const isOpen = count > 0 && (await readBytes(display, count, signal)).includes(SECURITY.none);
  if (isOpen) display.write(Buffer.of(SECURITY.none));
  if (!isOpen || (await readBytes(display, 4, signal)).readUInt32BE() !== 0)
    throw unavailable("console-failed", "the VM's display refused the connection");
}

async function readBytes(stream: Duplex, length: number, signal: AbortSignal): Promise<Buffer> {
  for (;;) {
    const bytes = stream.read(length) as Buffer | null;
    if (bytes?.length === length) return bytes;
    if (bytes !== null || stream.readableEnded) throw unavailable("console-failed", "the VNC connection ended during its handshake");
    await once(stream, "readable", { signal });
  }
}

function encodeUint32(value: number): Buffer {
  const bytes = Buffer.alloc(4);
  bytes.writeUInt32BE(value);
  return bytes;
}
