/**
 * Neutralizes characters that could deceive a terminal or a reader: control characters, line breaks and bidirectional overrides
 * (https://www.unicode.org/reports/tr9/).
 */
// oxlint-disable-next-line no-control-regex -- control characters are what it looks for
const UNSAFE_CHAR = /[\u0000-\u001F\u007F-\u009F\u061C\u200E\u200F\u2028-\u202E\u2066-\u2069]/u;
/** Without the newline, of which a long output has hundreds of thousands. */
const UNSAFE_CHARS = new RegExp(`(?!\\n)${UNSAFE_CHAR.source}`, "g");
const LINE_ENDS = /[\t\r\n]+/g;
/** The same set without line ends and tabs. */
// oxlint-disable-next-line no-control-regex -- control characters are what it looks for
const INVISIBLE_CHAR = /[\u0000-\u0008\u000B\u000C\u000E-\u001F\u007F-\u009F\u061C\u200E\u200F\u2028-\u202E\u2066-\u2069]/u;

export function isPrintable(text: string): boolean {
  return !UNSAFE_CHAR.test(text);
}

/** True for a normalized absolute path other than the root: no empty, `.` or `..` segments. */
export function isCanonicalPath(path: string): boolean {
  const parts = path.slice(1).split("/");
  return (
    path.startsWith("/") && path.length <= 4_096 && parts.every((part) => part !== "" && part !== "." && part !== "..") && isPrintable(path)
  );
}

/** Finds the field of a request whose text has invisible characters; null if there is none. Line ends are allowed. */
export function findInvisibleChars(value: unknown, path = ""): string | null {
  if (typeof value === "string") return INVISIBLE_CHAR.test(value) ? path : null;
  if (typeof value !== "object" || value === null || value instanceof Uint8Array) return null;
  for (const [key, one] of Object.entries(value)) {
    const field = Array.isArray(value) ? `${path}[${key}]` : path === "" ? key : `${path}.${key}`;
    const found = INVISIBLE_CHAR.test(key) ? path : findInvisibleChars(one, field);
    if (found !== null) return found;
  }
  return null;
}

/** Puts the text on one line, replacing each unsafe character with a visible symbol, such as ␛ for escape. */
export function sanitize(text: string): string {
  return UNSAFE_CHAR.test(text) ? sanitizeLines(text.replaceAll(LINE_ENDS, " ")) : text;
}

/** Like `sanitize`, for what a guest or another system has said, and a message repeats. Backticks would make it look like roost's own advice. */
export function sanitizeForeign(text: string): string {
  return sanitize(text).replaceAll("`", "'");
}

/** Escapes the unsafe characters that JSON.stringify leaves alone. The parsed value is unchanged. */
export function sanitizeJson(text: string): string {
  return text.replaceAll(UNSAFE_CHARS, (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** Like `sanitize`, for text that may have several lines. */
export function sanitizeLines(text: string): string {
  return text.replaceAll(UNSAFE_CHARS, (character) => {
    const code = character.charCodeAt(0);
    if (code < 0x20) return String.fromCharCode(0x2400 + code);
    return code === 0x7f ? "\u2421" : "\uFFFD";
  });
}
