/**
 * Seals short texts to a public key, so that only the holder of the private key can read them: HPKE (RFC 9180) in base mode, with X25519,
 * HKDF-SHA256 and ChaCha20-Poly1305. Keys are 32 bytes as base64url.
 */
import {
  createCipheriv,
  createDecipheriv,
  createHmac,
  createPrivateKey,
  createPublicKey,
  diffieHellman,
  generateKeyPairSync,
  type KeyObject,
} from "node:crypto";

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
  return { privateKey, publicKey: createPublicKey(privateKeyObject(privateKey)).export({ format: "jwk" }).x ?? "" };
}

/** Binds a ciphertext to its purpose and location, so that it cannot be opened in another context. */
export interface SealContext {
  use: string;
  place: string;
}

export function sealTo(publicKey: string, text: string, about: SealContext): string {
  const sender = generateKeyPairSync("x25519");
  const encapsulated = Buffer.from(sender.publicKey.export({ format: "jwk" }).x ?? "", "base64url");
  const receiver = Buffer.from(publicKey, "base64url");
  const shared = diffieHellman({ privateKey: sender.privateKey, publicKey: publicKeyObject(publicKey) });
  const { key, nonce } = keySchedule(shared, encapsulated, receiver, about.use);
  const cipher = createCipheriv(AEAD, key, nonce, { authTagLength: TAG_BYTES }).setAAD(Buffer.from(about.place), {
    plaintextLength: Buffer.byteLength(text),
  });
  return Buffer.concat([encapsulated, cipher.update(text, "utf8"), cipher.final(), cipher.getAuthTag()]).toString("base64url");
}

/** @throws Error if it was sealed to another key or context, or was tampered with. */
export function openSealed({ publicKey, privateKey }: KeyPair, sealed: string, about: SealContext): string {
  const bytes = Buffer.from(sealed, "base64url");
  const encapsulated = bytes.subarray(0, KEY_BYTES);
  const sender = publicKeyObject(encapsulated.toString("base64url"));
  const shared = diffieHellman({ privateKey: privateKeyObject(privateKey), publicKey: sender });
  const { key, nonce } = keySchedule(shared, encapsulated, Buffer.from(publicKey, "base64url"), about.use);
  const decipher = createDecipheriv(AEAD, key, nonce, { authTagLength: TAG_BYTES }).setAAD(Buffer.from(about.place), {
    plaintextLength: bytes.length - KEY_BYTES - TAG_BYTES,
  });
  decipher.setAuthTag(bytes.subarray(-TAG_BYTES));
  return Buffer.concat([decipher.update(bytes.subarray(KEY_BYTES, -TAG_BYTES)), decipher.final()]).toString("utf8");
}

const AEAD = "chacha20-poly1305";
const KEY_BYTES = 32;
const NONCE_BYTES = 12;
const TAG_BYTES = 16;
/** DHKEM(X25519, HKDF-SHA256) alone, and with HKDF-SHA256 and ChaCha20-Poly1305 (RFC 9180, 7). */
const KEM_SUITE = Buffer.from("KEM\x00\x20", "latin1");
const SUITE = Buffer.from("HPKE\x00\x20\x00\x01\x00\x03", "latin1");
const EMPTY = Buffer.alloc(0);
/** The DER bytes that precede the 32 key bytes in a PKCS#8 X25519 key. */
const PKCS8_PREFIX = Buffer.from("302e020100300506032b656e04220420", "hex");

/** RFC 9180, 4.1 and 5.1, for one message: its nonce is the base nonce. */
function keySchedule(shared: Uint8Array, encapsulated: Uint8Array, receiver: Uint8Array, info: string): { key: Buffer; nonce: Buffer } {
  const eaePrk = extract(KEM_SUITE, EMPTY, "eae_prk", shared);
  const secret = expand(KEM_SUITE, eaePrk, "shared_secret", Buffer.concat([encapsulated, receiver]), KEY_BYTES);
  const context = Buffer.concat([
    // Mode `base`.
    Buffer.from([0]),
    extract(SUITE, EMPTY, "psk_id_hash", EMPTY),
    extract(SUITE, EMPTY, "info_hash", Buffer.from(info, "utf8")),
  ]);
  const prk = extract(SUITE, secret, "secret", EMPTY);
  return { key: expand(SUITE, prk, "key", context, KEY_BYTES), nonce: expand(SUITE, prk, "base_nonce", context, NONCE_BYTES) };
}

function extract(suite: Uint8Array, salt: Uint8Array, label: string, input: Uint8Array): Buffer {
  return createHmac("sha256", salt).update("HPKE-v1").update(suite).update(label).update(input).digest();
}

/** One block of HKDF-Expand is enough: nothing here is longer than 32 bytes. */
function expand(suite: Uint8Array, prk: Uint8Array, label: string, info: Uint8Array, length: number): Buffer {
  const hmac = createHmac("sha256", prk)
    .update(Buffer.from([0, length]))
    .update("HPKE-v1")
    .update(suite)
    .update(label);
  return hmac
    .update(info)
    .update(Buffer.from([1]))
    .digest()
    .subarray(0, length);
}

function privateKeyObject(privateKey: string): KeyObject {
  return createPrivateKey({ key: Buffer.concat([PKCS8_PREFIX, Buffer.from(privateKey, "base64url")]), format: "der", type: "pkcs8" });
}

function publicKeyObject(publicKey: string): KeyObject {
  return createPublicKey({ key: { kty: "OKP", crv: "X25519", x: publicKey }, format: "jwk" });
}
