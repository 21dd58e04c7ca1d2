/**
 * A bucket with S3 Object Lock. A lock protects only one version of an object: whoever has the credentials can still hide it behind a delete
 * marker, or bury it under another version. So for all that a restore needs, this backend looks at the versions.
 */
import { damaged, precondition } from "../../../base/errors.ts";
import { isExpected } from "../../../base/failures.ts";
import { PREFIX } from "../format.ts";
import { HEADER_KEY, type ObjectInfo, type ObjectLocks } from "./backend.ts";
import { parseXml, S3Backend, type S3Location } from "./s3.ts";

/** Unlike in governance mode, no permission can lift the lock. */
const MODE = "COMPLIANCE";
const MODE_HEADER = "x-amz-object-lock-mode";
const UNTIL_HEADER = "x-amz-object-lock-retain-until-date";

/** roost never replaces these, so only their first version is real. A chunk is replaced to repair it, and its hash tells which version is. */
const isWrittenOnce = (key: string): boolean => key === HEADER_KEY || key.startsWith(PREFIX.backups);
const isLockable = (key: string): boolean => isWrittenOnce(key) || key.startsWith(PREFIX.chunks);

export class LockedS3Backend extends S3Backend {
  readonly locks: ObjectLocks;

  constructor(location: S3Location, durationMs: number, tuning?: { pageKeys: number }) {
    super(location, tuning);
    this.locks = {
      durationMs,
      requireSupport: () => this.#requireSupport(),
      put: async (key, content, untilMs) => {
        const headers = { [MODE_HEADER]: MODE, [UNTIL_HEADER]: new Date(untilMs).toISOString() };
        await this.request("PUT", this.toUrl(key), { content, headers });
      },
      extend: (key, untilMs) => this.#extend(key, untilMs),
      readVersions: (key, maxBytes) => this.#readVersions(key, maxBytes),
    };
  }

  /** A server without object lock may accept the headers and ignore them. */
  async #requireSupport(): Promise<void> {
    const { body } = await this.request("GET", `${this.bucketUrl}?object-lock=`);
    if (parseXml<{ ObjectLockEnabled?: unknown }>(body, "ObjectLockConfiguration")?.ObjectLockEnabled !== "Enabled")
      throw precondition("store-not-lockable", `${this.description} cannot lock objects`, "use a bucket that was created with object lock");
  }

  /** It reads the header's first version, so nothing can hide that. */
  override async hasHiddenStore(): Promise<boolean> {
    return false;
  }

  /** It deletes the versions themselves. */
  override async keepsDeletedData(): Promise<boolean> {
    return false;
  }

  override async get(key: string, maxBytes: number): Promise<Buffer | null> {
    if (!isWrittenOnce(key)) return await super.get(key, maxBytes);
    const first = await this.#readVersions(key, maxBytes).next();
    if (first.value === null) throw damaged(`${key} in ${this.description}`);
    return first.done === true ? null : first.value;
  }

  override async has(key: string): Promise<boolean> {
    return isWrittenOnce(key) ? (await this.#findVersions(key)).contents.length > 0 : await super.has(key);
  }

  override async *list(prefix: string): AsyncGenerator<ObjectInfo> {
    if (!isLockable(prefix)) return yield* super.list(prefix);
    let lastKey = "";
    for await (const version of this.listEntries("ListVersionsResult", prefix)) {
      if (version.isDeleteMarker || version.key === lastKey) continue;
      lastKey = version.key;
      yield version;
    }
  }

  /** Deletes the versions themselves, because a delete marker frees no space. The newest goes first, so that a forged one never becomes the first. */
  override async remove(key: string): Promise<{ mayRecur: boolean; isLocked?: boolean }> {
    const { contents, markers } = await this.#findVersions(key);
    // A bucket's default retention locks leases too, which must disappear all the same.
    for (const url of contents)
      if (await this.#isLocked(url)) return isLockable(key) ? { mayRecur: false, isLocked: true } : await super.remove(key);
    let mayRecur = false;
    for (const url of [...contents, ...markers]) mayRecur = (await this.request("DELETE", url)).mayRecur || mayRecur;
    return { mayRecur };
  }

  /** Locks every version, because only reading them would show which one is intact. */
  async #extend(key: string, untilMs: number): Promise<boolean> {
    const rule = `<Mode>${MODE}</Mode><RetainUntilDate>${new Date(untilMs).toISOString()}</RetainUntilDate>`;
    const content = [Buffer.from(`<Retention xmlns="http://s3.amazonaws.com/doc/2006-03-01/">${rule}</Retention>`)];
    const { contents } = await this.#findVersions(key);
    for (const url of contents)
      await this.request("PUT", `${url}&retention=`, { content }).catch(async (error: unknown) => {
        // Servers refuse to shorten a lock, each with an error of its own.
        if (!isExpected(error, "RoostError")) throw error;
        const { headers } = (await this.request("HEAD", url)).message;
        if (!(headers[MODE_HEADER] === MODE && Date.parse(String(headers[UNTIL_HEADER])) >= untilMs)) throw error;
      });
    return contents.length > 0;
  }

  async #isLocked(url: string): Promise<boolean> {
    const { headers } = (await this.request("HEAD", url)).message;
    return headers["x-amz-object-lock-legal-hold"] === "ON" || Date.parse(String(headers[UNTIL_HEADER])) >= Date.parse(headers.date ?? "");
  }

  async *#readVersions(key: string, maxBytes: number): AsyncGenerator<Buffer | null, undefined> {
    for (const url of (await this.#findVersions(key)).contents.toReversed()) {
      const { status, body } = await this.request("GET", url, { maxBytes });
      if (status !== 404) yield body;
    }
  }

  /** Returns their URLs, newest first. */
  async #findVersions(key: string): Promise<{ contents: string[]; markers: string[] }> {
    const found = { contents: [] as string[], markers: [] as string[] };
    for await (const { key: other, versionId, isDeleteMarker } of this.listEntries("ListVersionsResult", key))
      if (other === key)
        found[isDeleteMarker ? "markers" : "contents"].push(`${this.toUrl(key)}?versionId=${encodeURIComponent(versionId)}`);
    return found;
  }
}
