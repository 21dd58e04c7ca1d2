/** Stores bytes as Latin-1 strings, which V8 keeps on its heap at one byte per character, without a separate buffer. */

export function decodeLatin1(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString("latin1");
}

/** @param letters made by `decodeLatin1` */
export function encodeLatin1(letters: string): Uint8Array {
  const bytes = new Uint8Array(letters.length);
  for (let i = 0; i < bytes.length; i++) bytes[i] = letters.charCodeAt(i);
  return bytes;
}
