/**
 * Seals data to a public key, so that only the holder of the private key can read them. This is libsodium's sealed box (X25519 and
 * XSalsa20-Poly1305). Keys are 32 bytes as base64url.
 *
 * The libraries for HPKE are all asynchronous, but authentication and the login throttles open secrets between a check and its effect.
 */
import { createPrivateKey, createPublicKey, generateKeyPairSync, hash } from "node:crypto";
import sodium from "sodium-native";

/** The DER bytes that precede the 32 key bytes in a PKCS#8 X25519 key. */
const PKCS8_PREFIX = Buffer.from("302e020100300506032b656e04220420", "hex");

export interface KeyPair {
  publicKey: string;
  privateKey: string;
}

export function newKeyPair(): KeyPair {
  const { x: publicKey = "", d: privateKey = "" } = generateKeyPairSync("x25519").privateKey.export({ format: "jwk" });
  return { publicKey, privateKey };
}

/** @throws Error if this is not an X25519 key. */
export function deriveKeyPair(privateKey: string): KeyPair {
  const key = createPrivateKey({ key: Buffer.concat([PKCS8_PREFIX, decode(privateKey)]), format: "der", type: "pkcs8" });
  return { privateKey, publicKey: createPublicKey(key).export({ format: "jwk" }).x ?? "" };
}

/** Binds a ciphertext to its purpose and location, so that it cannot be opened in another context. */
export interface SealContext {
  use: string;
  place: string;
}

/** Returns base64url. @throws Error if the key is not valid. */
export function sealTo(publicKey: string, text: string, about: SealContext): string {
  return sealBytes(publicKey, Buffer.from(text), about).toString("base64url");
}

/** @throws Error if it was sealed to another key or context, or was tampered with. */
export function openSealed(holder: KeyPair, sealed: string, about: SealContext): string {
  return openSealedBytes(holder, decode(sealed), about).toString();
}

export function sealBytes(publicKey: string, data: Buffer, about: SealContext): Buffer {
  const message = Buffer.concat([hashContext(about), data]);
  const box = Buffer.alloc(message.length + sodium.crypto_box_SEALBYTES);
  sodium.crypto_box_seal(box, message, decode(publicKey));
  return box;
}

/** @throws Error as `openSealed` */
export function openSealedBytes({ publicKey, privateKey }: KeyPair, box: Buffer, about: SealContext): Buffer {
  if (box.length < sodium.crypto_box_SEALBYTES) throw new Error("the secret is truncated");
  const message = Buffer.alloc(box.length - sodium.crypto_box_SEALBYTES);
  if (!sodium.crypto_box_seal_open(message, box, decode(publicKey), decode(privateKey)))
    throw new Error("the secret is damaged, or was encrypted with another key");
  const context = hashContext(about);
  if (!message.subarray(0, context.length).equals(context)) throw new Error("the secret was encrypted for another purpose");
  return message.subarray(context.length);
}

/** Names a key in public places. Anyone who knew the public key itself could seal something to it. */
export function computeKeyId(publicKey: string): string {
  return hash("sha256", `roost key id ${publicKey}`).slice(0, 16);
}

/** A sealed box has no associated data, so its message starts with this. */
function hashContext({ use, place }: SealContext): Buffer {
  return hash("sha256", JSON.stringify([use, place]), "buffer");
}

function decode(text: string): Buffer {
  return Buffer.from(text, "base64url");
}
