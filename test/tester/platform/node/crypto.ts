/** IDs and secrets follow from the seed. Key pairs and module-level secrets do not, but nothing depends on their value. */
import * as real from "node:crypto";
import { memoize } from "../../../support/memoize.ts";
import { currentProcess, findProcess } from "../kernel.ts";

export function randomBytes(count: number): Buffer {
  const random = findProcess()?.simulation.random;
  return random === undefined ? real.randomBytes(count) : Buffer.alloc(count, random.hex(Math.min(count, 64)), "hex");
}

export function randomUUID(): string {
  return randomBytes(16)
    .toString("hex")
    .replace(/^(.{8})(.{4}).(.{3}).(.{3})/, "$1-$2-4$3-8$4-");
}

export function randomInt(limit: number): number {
  return currentProcess().simulation.random.below(limit);
}

/** The real one is slow on purpose. */
export const argon2: typeof real.argon2 = (_algorithm, { message, nonce, tagLength }, callback) => {
  const hash = real.hkdfSync("sha256", message as Uint8Array, nonce as Uint8Array, "", tagLength);
  currentProcess().after(50, () => callback(null, Buffer.from(hash)));
};

const parseCertificate = memoize((pem) => new real.X509Certificate(pem), 64);

/** Each agent parses the same few certificates again and again. */
export const X509Certificate = new Proxy(real.X509Certificate, {
  construct: (Real, [source]: [string | Buffer]) => (typeof source === "string" ? parseCertificate(source) : new Real(source)),
});
