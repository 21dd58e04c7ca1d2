/** SHA-512 crypt (`$6$`), the /etc/shadow format that every Linux guest accepts. Specification: https://www.akkadia.org/drepper/SHA-crypt.txt */
import { hash, randomBytes } from "node:crypto";

const ALPHABET = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const ROUNDS = 5_000;
const SALT_LENGTH = 16;
const EMPTY = Buffer.alloc(0);

const sha512 = (...parts: Buffer[]): Buffer => hash("sha512", Buffer.concat(parts), "buffer");
const repeat = (bytes: Buffer, times: number): Buffer => Buffer.alloc(bytes.length * times, bytes);
const randomSalt = (): string => [...randomBytes(SALT_LENGTH)].map((byte) => ALPHABET[byte % ALPHABET.length]).join("");

/** Returns what `openssl passwd -6` prints. The cost grows with the square of the password's length, so callers must limit it. */
export function sha512Crypt(password: string, saltText = randomSalt()): string {
  const key = Buffer.from(password);
  const salt = Buffer.from(saltText);
  const alternate = sha512(key, salt, key);
  const byLengthBit: Buffer[] = [];
  for (let bits = key.length; bits > 0; bits >>= 1) byLengthBit.push(bits % 2 === 1 ? alternate : key);
  let digest = sha512(key, salt, Buffer.alloc(key.length, alternate), ...byLengthBit);
  const keyBytes = Buffer.alloc(key.length, sha512(repeat(key, key.length)));
  const saltBytes = Buffer.alloc(salt.length, sha512(repeat(salt, 16 + digest[0]!)));
  for (let round = 0; round < ROUNDS; round++) {
    const [first, last] = round % 2 === 0 ? [digest, keyBytes] : [keyBytes, digest];
    digest = sha512(first, round % 3 === 0 ? EMPTY : saltBytes, round % 7 === 0 ? EMPTY : keyBytes, last);
  }
  return `$6$${saltText}$${encodeDigest(digest)}`;
}

/** Group i holds bytes i, i + 21 and i + 42, rotated left by i. The last byte stands alone. */
function encodeDigest(digest: Buffer): string {
  const encode = (bits: number, length: number): string => Array.from({ length }, (_, i) => ALPHABET[(bits >> (6 * i)) & 63]).join("");
  const groups = Array.from({ length: 21 }, (_, i) => [0, 1, 2].reduce((bits, j) => (bits << 8) | digest[i + 21 * ((i + j) % 3)]!, 0));
  return groups.map((bits) => encode(bits, 4)).join("") + encode(digest[63]!, 2);
}
