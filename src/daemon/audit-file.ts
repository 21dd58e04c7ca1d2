/**
 * This node's local audit entries (logins, certificates, backups, denied calls) as JSON lines, readable only by root. Files are rotated
 * once, so callers cannot fill the disk. Denials have their own files, because anyone can cause them and could push out other entries.
 */
import { appendFile, chmod, mkdir, readFile, rename, stat } from "node:fs/promises";
import { dirname } from "node:path";
import { asRoostError } from "../base/errors.ts";
import { ignore, tryParseJson } from "../base/failures.ts";
import type { Logger } from "../base/log.ts";
import type { AuditEntry } from "../model/access/audit.ts";

/** Per file: about 20,000 entries. */
const MAX_BYTES = 4 * 2 ** 20;
/** Identical denials are written once per window. Otherwise a client in a retry loop would push out all others. */
const DEDUPE_WINDOW_MS = 60_000;
const MAX_DEDUPE_KEYS = 1_000;
/** Lines waiting to be written; further ones are dropped. */
const MAX_QUEUED = 1_000;
const DENIED_SUFFIX = ".refused";

export class AuditFile {
  readonly #path: string;
  readonly #log: Logger;
  readonly #maxBytes: number;
  /** When each denial was last written, keyed by its text. */
  readonly #lastDeniedMs = new Map<string, number>();
  /** By path: the size after the last complete write. */
  readonly #sizes = new Map<string, number>();
  #queue: AuditEntry[] = [];
  #writing: Promise<void> = Promise.resolve();

  constructor(path: string, { log, maxBytes = MAX_BYTES }: { log: Logger; maxBytes?: number }) {
    this.#path = path;
    this.#log = log;
    this.#maxBytes = maxBytes;
  }

  add(entry: AuditEntry): void {
    if (entry.refused !== "" && this.#isDuplicate(entry)) return;
    if (this.#queue.length >= (entry.refused === "" ? MAX_QUEUED : MAX_QUEUED / 2)) return;
    this.#queue.push(entry);
    if (this.#queue.length === 1) this.#writing = this.#writing.then(() => this.#write());
  }

  /** Oldest first. */
  async read(): Promise<AuditEntry[]> {
    await this.#writing;
    const paths = [this.#path + DENIED_SUFFIX, this.#path].flatMap((path) => [`${path}.1`, path]);
    const halves = await Promise.all(paths.map((path) => readFile(path, "utf8").catch(ignore("ENOENT", ""))));
    return halves
      .join("\n")
      .split("\n")
      .flatMap(parseEntry)
      .toSorted((a, b) => a.atMs - b.atMs);
  }

  #isDuplicate({ actor, from, action, refused, atMs }: AuditEntry): boolean {
    const key = `${actor} ${from} ${action} ${refused}`;
    if (atMs - (this.#lastDeniedMs.get(key) ?? -Infinity) < DEDUPE_WINDOW_MS) return true;
    if (this.#lastDeniedMs.size >= MAX_DEDUPE_KEYS) this.#lastDeniedMs.clear();
    this.#lastDeniedMs.set(key, atMs);
    return false;
  }

  async #write(): Promise<void> {
    const byPath = Map.groupBy(this.#queue, ({ refused }) => (refused === "" ? this.#path : this.#path + DENIED_SUFFIX));
    this.#queue = [];
    for (const [path, entries] of byPath) await this.#append(path, entries.map((entry) => `${JSON.stringify(entry)}\n`).join(""));
  }

  async #append(path: string, text: string): Promise<void> {
    try {
      await mkdir(dirname(path), { recursive: true, mode: 0o700 });
      const { size } = await stat(path).catch(ignore("ENOENT", { size: 0 }));
      if (size > this.#maxBytes) await rename(path, `${path}.1`);
      // A crash or a failed write may have left half a line, which would swallow the next one.
      const isTorn = size > 0 && size !== this.#sizes.get(path);
      await appendFile(path, isTorn ? `\n${text}` : text, { mode: 0o600 });
      this.#sizes.set(path, (await stat(path)).size);
      await chmod(path, 0o600);
    } catch (thrown) {
      this.#log.warn("failed to write the audit log", { reason: asRoostError(thrown).message });
    }
  }
}

/** A crash may have truncated a line. */
function parseEntry(line: string): AuditEntry[] {
  const entry = tryParseJson(line);
  return entry === undefined ? [] : [entry as AuditEntry];
}
