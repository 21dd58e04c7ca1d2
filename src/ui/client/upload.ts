/** Uploads an image with the tus protocol (docs/how-to/images.md). An interrupted upload resumes, even after a reload, if the same file is selected. */
import { sleep } from "./sleep.ts";
import { ApiError, request } from "./api.ts";
import { datacenter } from "./datacenter.ts";
import type { Transfer } from "./transfers.ts";

/** Progress is reported after each chunk. */
const CHUNK_BYTES = 4 * 2 ** 20;
const RETRY_MS = 1_000;
const TIMEOUT_MS = 300_000;
const CANCEL_TIMEOUT_MS = 10_000;
const TUS = { "tus-resumable": "1.0.0" };

/**
 * Returns the headers of the last response. Throws on rejection.
 * @param about the upload's metadata
 * @param earlierBytes the size of the transfer's earlier files
 */
export async function upload(file: File, about: Record<string, string>, transfer: Transfer, earlierBytes = 0): Promise<Headers> {
  // A checksum of the whole file would take too long.
  const key = `upload ${JSON.stringify([datacenter, file.name, file.size, file.lastModified, about])}`;
  const path = localStorage.getItem(key) ?? (await createUpload(file, about));
  localStorage.setItem(key, path);
  transfer.onCancel(() => {
    localStorage.removeItem(key);
    return request(path, { method: "DELETE", headers: TUS, signal: AbortSignal.timeout(CANCEL_TIMEOUT_MS) });
  });
  /** Null until the node has reported how much it has received. */
  let offset: number | null = null;
  let movedMs = Date.now();
  for (;;) {
    try {
      const content: RequestInit = offset === null ? { method: "HEAD", headers: TUS } : chunkRequest(file, offset);
      const { headers } = await request(path, { ...content, signal: transfer.signal });
      if (offset !== null) movedMs = Date.now();
      offset = Number(headers.get("upload-offset"));
      transfer.report(earlierBytes + offset);
      if (offset < file.size) continue;
      localStorage.removeItem(key);
      return headers;
    } catch (thrown) {
      transfer.signal.throwIfAborted();
      if (!(thrown instanceof ApiError) || Date.now() - movedMs > TIMEOUT_MS) throw thrown;
      // A chunk sent before the interruption may have arrived late.
      const passes = thrown.reason === "CONFLICT" || thrown.isTransient;
      if (!passes && offset === null) {
        localStorage.removeItem(key);
        // A HEAD response has no body. This request fails with the reason.
        await createUpload(file, about);
      }
      if (!passes) throw thrown;
      offset = null;
      transfer.reportInterruption();
      await sleep(RETRY_MS);
    }
  }
}

/** Returns the path of the new upload. */
async function createUpload(file: File, about: Record<string, string>): Promise<string> {
  const pairs = Object.entries(about).map(([key, text]) => `${key} ${new TextEncoder().encode(text).toBase64()}`);
  const headers = { ...TUS, "upload-length": String(file.size), "upload-metadata": pairs.join(",") };
  const answer = await request("/image-uploads", { method: "POST", headers });
  return `/image-uploads/${answer.headers.get("location")?.split("/").at(-1)}`;
}

function chunkRequest(file: File, offset: number): RequestInit {
  const headers = { ...TUS, "upload-offset": String(offset), "content-type": "application/offset+octet-stream" };
  return { method: "PATCH", headers, body: file.slice(offset, offset + CHUNK_BYTES) };
}
