/**
 * The signature of a release. `SHA256SUMS` is in the format of sha256sum(1), and `SHA256SUMS.sig` is its raw Ed25519 signature, so both can be
 * checked without roost (SECURITY.md).
 */
export const CHECKSUMS_FILE = "SHA256SUMS";
export const SIGNATURE_FILE = `${CHECKSUMS_FILE}.sig`;

/** The contents of the two files. Both are empty for an unsigned release. */
export interface ReleaseSignature {
  checksums: Uint8Array;
  signature: Uint8Array;
}
