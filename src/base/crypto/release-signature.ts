/** Release signatures: `SHA256SUMS.sig` is a raw Ed25519 signature of a sha256sum(1) file, so standard tools verify it (SECURITY.md). */
export const CHECKSUMS_FILE = "SHA256SUMS";
export const SIGNATURE_FILE = `${CHECKSUMS_FILE}.sig`;

/** The contents of the two files. Both are empty for an unsigned release. */
export interface ReleaseSignature {
  checksums: Uint8Array;
  signature: Uint8Array;
}
