/** Combines several pieces of cloud-init user data. Pure. */

const MIME_HEADER = /^content-type:/i;

/**
 * Returns one MIME multipart message, whose parts cloud-init handles in order. It recognizes the format of a `text/plain` part by its first
 * line, and a part that is a MIME message already is nested as it is.
 */
export function combineUserData(parts: readonly string[]): string {
  let boundary = "roost-user-data";
  for (let i = 1; parts.some((part) => part.includes(`--${boundary}`)); i++) boundary = `roost-${i}-user-data`;
  const body = parts.map((part) => `--${boundary}\n${toMimePart(part)}\n`).join("");
  return `Content-Type: multipart/mixed; boundary="${boundary}"\nMIME-Version: 1.0\n\n${body}--${boundary}--\n`;
}

function toMimePart(text: string): string {
  if (MIME_HEADER.test(text)) return text;
  if (/^\p{ASCII}*$/u.test(text)) return `Content-Type: text/plain\n\n${text}`;
  // cloud-init garbles other characters unless they are encoded.
  const bytes = Array.from(new TextEncoder().encode(text), (byte) => String.fromCodePoint(byte));
  return `Content-Type: text/plain; charset="utf-8"\nContent-Transfer-Encoding: base64\n\n${btoa(bytes.join(""))}`;
}
