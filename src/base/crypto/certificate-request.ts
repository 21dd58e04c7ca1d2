/** Generates key pairs and certificate requests on the machine that needs the certificate, so that the key never leaves it. */
// The X.509 library's dependency container needs this at load.
import "reflect-metadata";
import { webcrypto } from "node:crypto";
import * as x509 from "@peculiar/x509";

/** Every key of a cluster is ECDSA P-256. */
export const KEY_ALGORITHM = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" } as const;

export type KeyPair = Parameters<typeof x509.Pkcs10CertificateRequestGenerator.create>[0]["keys"];

export async function generateKeys(): Promise<KeyPair> {
  return (await webcrypto.subtle.generateKey(KEY_ALGORITHM, true, ["sign", "verify"])) as unknown as KeyPair;
}

/** PKCS#8 PEM. */
export async function exportKey(keys: KeyPair): Promise<string> {
  const der = await webcrypto.subtle.exportKey("pkcs8", keys.privateKey as unknown as webcrypto.CryptoKey);
  return normalizePem(x509.PemConverter.encode(der, "PRIVATE KEY"));
}

/** Generates a key pair and a certificate request. The CA ignores the request's subject. */
export async function createKeyAndRequest(): Promise<{ keyPem: string; requestPem: string }> {
  const keys = await generateKeys();
  const request = await x509.Pkcs10CertificateRequestGenerator.create({ name: [{ CN: ["roost"] }], keys, signingAlgorithm: KEY_ALGORITHM });
  return { keyPem: await exportKey(keys), requestPem: normalizePem(request.toString("pem")) };
}

export function normalizePem(pem: string): string {
  return `${pem.trim()}\n`;
}
