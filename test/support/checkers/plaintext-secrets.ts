/** Looks for secrets in files, however they may be written there. */
import { readdir, readFile, stat } from "node:fs/promises";
import { join } from "node:path";

/** Paths of all files at or below `path` that have the secret: as it is, in hex, or within something in base64, such as a key in PEM. */
export async function findFilesContaining(path: string, secret: Uint8Array): Promise<string[]> {
  const forms = [Buffer.from(secret), Buffer.from(secret).toString("hex"), ...withinBase64(secret)];
  const found: string[] = [];
  const entries = (await stat(path)).isDirectory() ? await readdir(path, { recursive: true, withFileTypes: true }) : null;
  const files = entries === null ? [path] : entries.filter((entry) => entry.isFile()).map((entry) => join(entry.parentPath, entry.name));
  for (const file of files) {
    const bytes = await readFile(file);
    if (forms.some((form) => bytes.includes(form))) found.push(file);
  }
  return found;
}

/**
 * The secret may begin at any of three places within a group of base64. What depends on its neighbours is left out, and only a part of it is looked
 * for, because PEM breaks lines.
 */
function withinBase64(secret: Uint8Array): string[] {
  const CHARACTERS = 16;
  return [0, 1, 2].flatMap((before) => {
    const text = Buffer.concat([new Uint8Array(before), secret])
      .toString("base64")
      .slice(before === 0 ? 0 : 4);
    const whole = text.slice(0, Math.floor((secret.length - 3) / 3) * 4);
    // A line may end within one of them, not within both.
    const parts = [whole.slice(0, CHARACTERS), whole.slice(-CHARACTERS)];
    return parts.flatMap((part) => [part, part.replaceAll("+", "-").replaceAll("/", "_")]);
  });
}
