/** Escapes control and bidi characters as `\u001b`, so that untrusted text cannot drive the terminal. Colors and JSON stay intact. */
export function escapeControl(text: string): string {
  return text.replace(CONTROL_PATTERN, (found) => {
    const code = found.charCodeAt(0);
    const isColour = code === ESCAPE && found.length > 1;
    return isColour ? found : `\\u${code.toString(16).padStart(4, "0")}${found.slice(1)}`;
  });
}

const ESCAPE = 0x1b;
/** Matches a color code, a control character other than tab and newline, a bidi control, or a Unicode line break. */
const CONTROL_PATTERN = /\p{Cc}\[\d*m|[^\P{Cc}\t\n]|[\p{Bidi_Control}\p{Zl}\p{Zp}]/gu;
