/**
 * How nodes exchange the cluster generation: each stream carries its sender's, and each rejection the receiver's. A later generation must come
 * with a proof that is signed with the cluster's CA key (docs/design/state.md).
 */
import { createSign, createVerify, X509Certificate } from "node:crypto";
import type { IncomingHttpHeaders } from "node:http2";
import { splitPem } from "../../base/rpc/peer-certificate.ts";

export const GENERATION_KEY = "roost-generation";
/** Nodes of different feature levels never share a log. */
export const LEVEL_KEY = "roost-level";
const PROOF_KEY = "roost-generation-proof";

/** A CA belongs to one cluster, so its signature also says which cluster is meant. No certificate begins like this text. */
function generationStatement(generation: number): string {
  return `roost cluster generation ${generation}`;
}

/** Signs that the cluster was recovered or restored into this generation. @param caKeyPem PKCS#8 */
export function proveGeneration(generation: number, caKeyPem: string): string {
  return signWithCa(generationStatement(generation), caKeyPem);
}

/** @param text must begin with words that name its purpose, so that the signature is valid for nothing else */
export function signWithCa(text: string, caKeyPem: string): string {
  return createSign("sha256").update(text).sign(caKeyPem, "base64");
}

/** @param casPem the trusted CAs, one certificate or several */
export function verifyGenerationProof(generation: number, proof: string, casPem: string): boolean {
  return isSignedByCa(generationStatement(generation), proof, casPem);
}

/** @param casPem the trusted CAs, one certificate or several */
export function isSignedByCa(text: string, signature: string, casPem: string): boolean {
  const isSignedBy = (pem: string): boolean =>
    createVerify("sha256").update(text).verify(new X509Certificate(pem).publicKey, signature, "base64");
  return splitPem(casPem).some(isSignedBy);
}

/** This node's generation and feature level, and what it can prove of the generation. */
export class LocalGeneration {
  readonly number: number;
  readonly #level: number;
  #proof: string | undefined;

  constructor(number: number, proof: string | undefined, level: number) {
    this.number = number;
    this.#level = level;
    this.#proof = proof;
  }

  setProof(proof: string): void {
    this.#proof = proof;
  }

  /** For each stream, and for each refusal. */
  headers(): Record<string, string> {
    const proof = this.#proof === undefined ? {} : { [PROOF_KEY]: this.#proof };
    return { [GENERATION_KEY]: String(this.number), [LEVEL_KEY]: String(this.#level), ...proof };
  }

  /**
   * Parses another node's generation. A node that cannot sign a proof adopts one from a node of its own generation, and presents it from then on.
   * @param casPem the trusted CAs
   */
  parseRemote(headers: IncomingHttpHeaders, casPem: string): { generation: number; isProven: boolean } {
    const generation = Number(headers[GENERATION_KEY] ?? 1);
    const proof = headers[PROOF_KEY];
    const isNeeded = generation > this.number || (generation === this.number && this.#proof === undefined);
    const isProven = isNeeded && typeof proof === "string" && verifyGenerationProof(generation, proof, casPem);
    if (isProven && generation === this.number) this.#proof = proof;
    return { generation, isProven };
  }
}
