/**
 * What this node has noted for the audit log: logins, certificates, backups, refused calls. One line of JSON for each, readable by root only. When the
 * file is large enough it becomes the older half, and a new one begins, so callers can never fill the disk. Refusals have files of their own,
 * because anybody can cause them, and could push out the other notes.
 */
import { appendFile, chmod, mkdir, readFile, rename, stat } from "node:fs/promises";
import { dirname } from "node:path";
import { asRoostError } from "../base/errors.ts";
import type { Logger } from "../base/log.ts";
import type { AuditEntry } from "../model/access/audit.ts";

/** Of each half: some 20,000 notes. */
const MAX_BYTES = 4 * 2 ** 20;
/** The same refusal is written once in this time: a program that calls again and again would push out all others. */
const SAME_MS = 60_000;
const SAME_MAX = 1_000;
/** Lines that wait for the disk; more are not kept. */
const WAITING_MAX = 1_000;
const REFUSED = ".refused";

export class AuditFile {
  readonly #path: string;
  readonly #log: Logger;
  readonly #maxBytes: number;
  /** When each refusal was last written, by its text. */
  readonly #refused = new Map<string, number>();
  #waiting: AuditEntry[] = [];
  #writing: Promise<void> = Promise.resolve();

  constructor(path: string, { log, maxBytes = MAX_BYTES }: { log: Logger; maxBytes?: number }) {
    this.#path = path;
    this.#log = log;
    this.#maxBytes = maxBytes;
  }

  add(entry: AuditEntry): void {
    if (entry.refused !== "" && this.#wasSaid(entry)) return;
    if (this.#waiting.length >= (entry.refused === "" ? WAITING_MAX : WAITING_MAX / 2)) return;
    this.#waiting.push(entry);
    if (this.#waiting.length === 1) this.#writing = this.#writing.then(() => this.#write());
  }

  /** Oldest first. */
  async read(): Promise<AuditEntry[]> {
    await this.#writing;
    const paths = [this.#path + REFUSED, this.#path].flatMap((path) => [`${path}.1`, path]);
    const halves = await Promise.all(paths.map((path) => readFile(path, "utf8").catch(() => "")));
    return halves
      .join("\n")
      .split("\n")
      .flatMap(parsed)
      .toSorted((a, b) => a.atMs - b.atMs);
  }

  #wasSaid({ actor, from, action, refused, atMs }: AuditEntry): boolean {
    const key = `${actor} ${from} ${action} ${refused}`;
    if (atMs - (this.#refused.get(key) ?? -Infinity) < SAME_MS) return true;
    if (this.#refused.size >= SAME_MAX) this.#refused.clear();
    this.#refused.set(key, atMs);
    return false;
  }

  async #write(): Promise<void> {
    const byPath = Map.groupBy(this.#waiting, ({ refused }) => (refused === "" ? this.#path : this.#path + REFUSED));
    this.#waiting = [];
    for (const [path, entries] of byPath) await this.#append(path, entries.map((entry) => `${JSON.stringify(entry)}\n`).join(""));
  }

  async #append(path: string, text: string): Promise<void> {
    try {
      await mkdir(dirname(path), { recursive: true, mode: 0o700 });
      const { size } = await stat(path).catch(() => ({ size: 0 }));
      if (size > this.#maxBytes) await rename(path, `${path}.1`);
      await appendFile(path, text, { mode: 0o600 });
      await chmod(path, 0o600);
    } catch (thrown) {
      this.#log.warn("the notes for the audit log could not be written", { reason: asRoostError(thrown).message });
    }
  }
}

/** A crash may have cut a line off. */
function parsed(line: string): AuditEntry[] {
  try {
    return [JSON.parse(line) as AuditEntry];
  } catch {
    return [];
  }
}
