/**
 * Image uploads over tus 1.0 with the `creation` and `termination` extensions (https://tus.io/protocols/resumable-upload). The upload URL
 * encodes everything that the client sent initially, so the server is stateless and an upload can resume on any node or after a restart.
 * The URL grants no access: each request calls `UploadImage` or `ImportImage` as its sender.
 */
import type { ApiDispatcher } from "../api/server.ts";
import { validateChecksum } from "../api/volume/source.ts";
import { conflict, invalid, notFound, throwIfInvalid } from "../base/errors.ts";
import { ignore } from "../base/failures.ts";
import { deriveImageName } from "../model/image/catalog.ts";
import { newId } from "../base/ids.ts";
import type { GetImageResponse__Output, ImportImageResponse__Output, UploadImageResponse__Output } from "../gen/roost/v1/image.ts";
import { callMethod, type Exchange, readChunks } from "./exchange.ts";
import { HttpError, MethodNotAllowedError } from "./problem-details.ts";
import { API_PREFIX } from "./routes.ts";
import { decodeText } from "../base/text/decode.ts";

export const UPLOADS_PATH = `${API_PREFIX}/image-uploads`;
export const TUS_VERSION = "1.0.0";
export const TUS_CONTENT_TYPE = "application/offset+octet-stream";

const SERVICE = "/roost.v1.ImageService";
const CHUNK_BYTES = 2 ** 20;
const LENGTH_PATTERN = /^\d{1,15}$/;

interface Upload {
  upload: string;
  /** Empty for a file of a VM import, which the client then passes to `ImportVm`. */
  image: string;
  bytes: number;
  checksum: string;
  pool: string;
  node: string;
}

export async function handleUpload(calls: ApiDispatcher, exchange: Exchange): Promise<void> {
  const { request, response, url } = exchange;
  const verb = String(request.headers["x-http-method-override"] ?? request.method);
  response.setHeader("tus-resumable", TUS_VERSION);
  response.setHeader("tus-version", TUS_VERSION);
  response.setHeader("cache-control", "no-store");
  if (verb === "OPTIONS") return void response.writeHead(204, { "tus-extension": "creation,termination" }).end();
  if (request.headers["tus-resumable"] !== TUS_VERSION)
    throw new HttpError(412, invalid("Tus-Resumable", `expected ${TUS_VERSION}`, "upload the image with a tus client"));
  if (url.pathname === UPLOADS_PATH || url.pathname === `${UPLOADS_PATH}/`) {
    if (verb !== "POST") throw new MethodNotAllowedError(verb, url.pathname, "POST, OPTIONS");
    return void response.writeHead(201, { location: url.origin + uploadUrl(await createUpload(calls, exchange)) }).end();
  }
  if (!["HEAD", "PATCH", "DELETE"].includes(verb)) throw new MethodNotAllowedError(verb, url.pathname, "HEAD, PATCH, DELETE, OPTIONS");
  const upload = parseUploadUrl(url.pathname);
  const isDone = upload.image !== "" && (await isImported(calls, exchange, upload));
  if (verb === "DELETE") {
    if (isDone)
      throw conflict(
        "upload-imported",
        `the upload has already become image ${upload.image}`,
        `delete it with \`roost image delete ${upload.image}\``,
      );
    await appendChunk(calls, exchange, upload, { cancel: true });
    return void response.writeHead(204).end();
  }
  const before = isDone ? upload.bytes : (await appendChunk(calls, exchange, upload)).receivedBytes;
  const received = verb === "PATCH" ? await receive(calls, exchange, upload, before) : before;
  if (upload.image === "") {
    response.setHeader("roost-source", formatSource(upload));
    response.setHeader("roost-node", upload.node);
  } else if (received === upload.bytes && !isDone) {
    // This includes HEAD: the import may have failed after the last byte, and a client that sees a complete upload sends nothing more.
    response.setHeader("roost-task", await startImport(calls, exchange, upload));
  }
  response.writeHead(verb === "PATCH" ? 204 : 200, { "upload-offset": received, "upload-length": upload.bytes }).end();
}

/** Validates up front what would otherwise fail after the last byte, and chooses the pool and node. */
async function createUpload(calls: ApiDispatcher, exchange: Exchange): Promise<Upload> {
  const bytes = readLengthHeader(exchange, "Upload-Length");
  if (bytes === 0) throw invalid("Upload-Length", "the image file must not be empty");
  const { purpose, filename = "", image: named = deriveImageName(filename), checksum = "", pool = "", node = "" } = parseMetadata(exchange);
  const image = purpose === "vm-import" ? "" : named;
  if (purpose !== "vm-import" && image === "")
    throw invalid("Upload-Metadata", 'expected an "image" or "filename" key that names the image');
  throwIfInvalid(validateChecksum(checksum));
  const request = { upload: newId(), image, bytes, checksum, pool, node };
  const place = await appendChunk(calls, exchange, request);
  return { ...request, pool: place.pool, node: place.node };
}

/** Accepts a body of any length. Returns the new upload offset. */
async function receive(calls: ApiDispatcher, exchange: Exchange, upload: Upload, before: number): Promise<number> {
  const { headers } = exchange.request;
  if (headers["content-type"] !== TUS_CONTENT_TYPE) throw new HttpError(415, invalid("Content-Type", `expected ${TUS_CONTENT_TYPE}`));
  let offset = readLengthHeader(exchange, "Upload-Offset");
  const requireAt = (received: number): void => {
    if (received === offset) return;
    const hint = "send a HEAD request to get the offset to resume from";
    throw conflict("upload-offset", `the upload is at offset ${received}, not ${offset}`, hint);
  };
  const requireRoom = (bytes: number): void => {
    if (offset + bytes > upload.bytes)
      throw new HttpError(413, invalid("", `the request body exceeds the upload length of ${upload.bytes} bytes`));
  };
  requireAt(before);
  requireRoom(Number(headers["content-length"] ?? 0));
  for await (const data of readChunks(exchange, CHUNK_BYTES)) {
    requireRoom(data.length);
    const { receivedBytes } = await appendChunk(calls, exchange, upload, { offset, data });
    offset += data.length;
    requireAt(receivedBytes);
  }
  return offset;
}

/** Without a chunk, it only queries the upload offset. */
function appendChunk(
  calls: ApiDispatcher,
  exchange: Exchange,
  { upload, image, pool, node }: Upload,
  piece = {},
): Promise<UploadImageResponse__Output> {
  return callMethod(calls, exchange, `${SERVICE}/UploadImage`, { upload, image, anyContent: image === "", pool, node, ...piece });
}

/** Returns the task ID. */
async function startImport(calls: ApiDispatcher, exchange: Exchange, { upload, image, bytes, ...rest }: Upload): Promise<string> {
  const request = { name: image, source: formatSource({ upload, bytes }), ...rest };
  return (await callMethod<ImportImageResponse__Output>(calls, exchange, `${SERVICE}/ImportImage`, request)).taskId;
}

function formatSource({ upload, bytes }: Pick<Upload, "upload" | "bytes">): string {
  return `upload:${upload}/${bytes}`;
}

/** A client that missed the final response asks again. */
async function isImported(calls: ApiDispatcher, exchange: Exchange, { upload, image }: Upload): Promise<boolean> {
  const found = await callMethod<GetImageResponse__Output>(calls, exchange, `${SERVICE}/GetImage`, { image }).catch(ignore("not-found"));
  return found?.upload === upload;
}

function readLengthHeader({ request }: Exchange, header: string): number {
  const text = String(request.headers[header.toLowerCase()]);
  if (!LENGTH_PATTERN.test(text)) throw invalid(header, "expected a number of bytes");
  return Number(text);
}

/** Parses `image ZGViaWFu,pool bmZz`. Clients add their own keys, so unknown ones are ignored. */
function parseMetadata({ request }: Exchange): Partial<Record<string, string>> {
  const pairs = String(request.headers["upload-metadata"] ?? "")
    .split(",")
    .filter((pair) => pair !== "");
  return Object.fromEntries(
    pairs.map((pair) => {
      const [, key, value = ""] = /^(\S+)(?: ([A-Za-z0-9+/]+={0,2}))?$/.exec(pair.trim()) ?? [];
      if (key === undefined) throw invalid("Upload-Metadata", "expected comma-separated pairs of a key and a Base64 value");
      return [key, decodeText(Buffer.from(value, "base64"), "Upload-Metadata")];
    }),
  );
}

function uploadUrl({ upload, image, bytes, checksum, pool, node }: Upload): string {
  return `${UPLOADS_PATH}/${Buffer.from([upload, image, bytes, checksum, pool, node].join(" ")).toString("base64url")}`;
}

function parseUploadUrl(pathname: string): Upload {
  const text = Buffer.from(pathname.slice(UPLOADS_PATH.length + 1), "base64url").toString("utf8");
  const [upload = "", image = "", bytes = "", checksum = "", pool = "", node] = text.split(" ");
  if (upload === "" || node === undefined || !LENGTH_PATTERN.test(bytes))
    throw notFound("upload", pathname, `start an upload with POST ${UPLOADS_PATH}`);
  return { upload, image, bytes: Number(bytes), checksum, pool, node };
}
