/**
 * Decrypts secrets of data format 2, which used HPKE (RFC 9180) in base mode with X25519, HKDF-SHA256 and ChaCha20-Poly1305. Nothing encrypts
 * with it. The libraries for HPKE are all asynchronous, which neither a migration nor the vault can be, so this composes OpenSSL's primitives.
 */
import { createDecipheriv, createHmac, createPrivateKey, createPublicKey, diffieHellman } from "node:crypto";
import { type KeyPair, openSealed, type SealContext } from "./sealed-box.ts";

const KEY_BYTES = 32;
const NONCE_BYTES = 12;
const TAG_BYTES = 16;
/** The suite IDs of the KEM alone, and of the KEM with the KDF and the AEAD (RFC 9180, section 7). */
const KEM_SUITE = Buffer.from("KEM\x00\x20", "latin1");
const SUITE = Buffer.from("HPKE\x00\x20\x00\x01\x00\x03", "latin1");
const MODE_BASE = Buffer.from([0]);
const EMPTY = Buffer.alloc(0);

/**
 * Opens a sealed box, or else an HPKE ciphertext. A node that migrates a state without its key has to leave the secrets as they are, and they
 * must still open once the key is back.
 * @throws Error as `openSealed`
 */
export function openAnyCipher(holder: KeyPair, sealed: string, about: SealContext): string {
  try {
    return openSealed(holder, sealed, about);
  } catch (thrown) {
    try {
      return openHpke(holder, sealed, about);
    } catch {
      throw thrown;
    }
  }
}

function openHpke({ publicKey, privateKey }: KeyPair, sealed: string, { use, place }: SealContext): string {
  const bytes = Buffer.from(sealed, "base64url");
  const encapsulated = bytes.subarray(0, KEY_BYTES);
  const ciphertext = bytes.subarray(KEY_BYTES, -TAG_BYTES);
  const shared = diffieHellman({
    privateKey: createPrivateKey({ key: { kty: "OKP", crv: "X25519", x: publicKey, d: privateKey }, format: "jwk" }),
    publicKey: createPublicKey({ key: { kty: "OKP", crv: "X25519", x: encapsulated.toString("base64url") }, format: "jwk" }),
  });
  const { key, nonce } = deriveKeyAndNonce(shared, Buffer.concat([encapsulated, Buffer.from(publicKey, "base64url")]), use);
  const decipher = createDecipheriv("chacha20-poly1305", key, nonce, { authTagLength: TAG_BYTES });
  decipher.setAAD(Buffer.from(place), { plaintextLength: ciphertext.length });
  decipher.setAuthTag(bytes.subarray(-TAG_BYTES));
  return Buffer.concat([decipher.update(ciphertext), decipher.final()]).toString();
}

/** RFC 9180, sections 4.1 and 5.1. The nonce of the only message is the base nonce. */
function deriveKeyAndNonce(shared: Uint8Array, kemContext: Uint8Array, info: string): { key: Buffer; nonce: Buffer } {
  const secret = expand(KEM_SUITE, extract(KEM_SUITE, EMPTY, "eae_prk", shared), "shared_secret", kemContext, KEY_BYTES);
  const context = Buffer.concat([
    MODE_BASE,
    extract(SUITE, EMPTY, "psk_id_hash", EMPTY),
    extract(SUITE, EMPTY, "info_hash", Buffer.from(info)),
  ]);
  const prk = extract(SUITE, secret, "secret", EMPTY);
  return { key: expand(SUITE, prk, "key", context, KEY_BYTES), nonce: expand(SUITE, prk, "base_nonce", context, NONCE_BYTES) };
}

function extract(suite: Uint8Array, salt: Uint8Array, label: string, input: Uint8Array): Buffer {
  return createHmac("sha256", salt).update("HPKE-v1").update(suite).update(label).update(input).digest();
}

/** One block of HKDF-Expand is enough, because nothing here is longer than 32 bytes. */
function expand(suite: Uint8Array, prk: Uint8Array, label: string, info: Uint8Array, length: number): Buffer {
  const block = Buffer.concat([Buffer.from([0, length]), Buffer.from("HPKE-v1"), suite, Buffer.from(label), info, Buffer.from([1])]);
  return createHmac("sha256", prk).update(block).digest().subarray(0, length);
}
