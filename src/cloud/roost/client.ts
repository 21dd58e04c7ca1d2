/** An ordinary API connection to another cluster. Nothing that the other side sends is trusted. */
import { asRoostError, denied, exhausted, invalid, RoostError, unavailable } from "../../base/errors.ts";
import { settled } from "../../base/failures.ts";
import { createClient, type RpcClient } from "../../base/rpc/client.ts";
import { fetchPinnedCa } from "../../base/rpc/pinned-ca.ts";
import type { Request, ResponseOut, ServiceName, UnaryMethod } from "../../base/rpc/rpc.ts";
import { sanitize } from "../../base/text/sanitize.ts";
import type { CloudSpec } from "../../model/cloud/cloud.ts";

const MAX_TEXT_LENGTH = 300;
const PAGE_SIZE = 500;
/** A hostile cluster could return page tokens forever. A page of large rows ends early, so pages cannot be counted. */
const MAX_LIST = { rows: 10_000, characters: 2 ** 27 };
/** Even a page of the largest rows has this many. */
const MIN_PAGE_ROWS = 10;

export const LINEARIZABLE = { consistency: "CONSISTENCY_LINEARIZABLE" } as const;

export type RemoteSpec = Pick<CloudSpec, "endpoint" | "caFingerprint" | "secret">;

export class RemoteCluster {
  readonly endpoints: string[];
  readonly #spec: RemoteSpec;
  readonly #timeoutMs: number;
  #client: Promise<RpcClient> | null = null;

  /** @param spec with its secret decrypted */
  constructor(spec: RemoteSpec, timeoutMs: number) {
    this.endpoints = spec.endpoint.split(",").map((endpoint) => endpoint.trim());
    this.#spec = spec;
    this.#timeoutMs = timeoutMs;
  }

  /** @throws RoostError of one of the kinds that the driver contract allows, with the other cluster's own error as its cause */
  async call<S extends ServiceName, M extends UnaryMethod<S>>(service: S, method: M, request: Request<S, M>): Promise<ResponseOut<S, M>> {
    const client = await (this.#client ??= this.#connect().catch((error: unknown) => {
      this.#client = null;
      throw error;
    }));
    // With a page token, the client does not follow this cluster's tokens by itself. `fetchPages` does, within limits.
    const onePage = { pageToken: "", ...(request as object) } as Request<S, M>;
    return await client.call(service, method, onePage, { timeoutMs: this.#timeoutMs }).catch((thrown: unknown) => {
      throw toCloudError(asRoostError(thrown));
    });
  }

  async close(): Promise<void> {
    const client = this.#client;
    this.#client = null;
    (await settled(client))?.close();
  }

  /** The token is only ever sent over a connection that the pinned CA has verified. */
  async #connect(): Promise<RpcClient> {
    const ca = await fetchPinnedCa({ endpoints: this.endpoints, caFingerprint: this.#spec.caFingerprint }, this.#timeoutMs);
    return createClient({ endpoints: this.endpoints, tls: { ca }, token: this.#spec.secret });
  }
}

/** Makes the other cluster's text safe to store and display. */
export function cleanText(text: string): string {
  // Copied, because a slice would keep the whole text in memory.
  return sanitize(structuredClone(text.slice(0, MAX_TEXT_LENGTH)).toWellFormed());
}

/** Its hints are dropped, because their commands would run against the wrong cluster. */
function toCloudError(cause: RoostError): RoostError {
  const reason = cleanText(cause.message);
  const { kind } = cause.fault;
  if (kind === "denied") return denied("cloud-denied", reason, undefined, { cause });
  if (kind === "exhausted") return exhausted("cloud-full", reason, undefined, { cause });
  if (kind === "invalid" || kind === "not-found" || kind === "exists" || kind === "unsupported")
    return new RoostError({ kind: "invalid", violations: [{ field: "", message: reason }] }, undefined, { cause });
  return unavailable("cloud-failed", reason, undefined, { cause });
}

/** For `catch`: turns this kind of error from the other cluster into null. */
export function nullIf(kind: "not-found" | "exists"): (error: unknown) => null {
  return (error) => {
    if (error instanceof Error && error.cause instanceof RoostError && error.cause.fault.kind === kind) return null;
    throw error;
  };
}

export async function fetchPages<Page extends { nextPageToken: string }>(
  fetchPage: (page: { pageSize: number; pageToken: string }) => Promise<Page>,
): Promise<Page[]> {
  const pages: Page[] = [];
  let rows = 0;
  let characters = 0;
  do {
    if (rows >= MAX_LIST.rows || characters >= MAX_LIST.characters)
      throw invalid("", `the other cluster returned more than ${MAX_LIST.rows} rows, or rows that are too large`);
    const page = await fetchPage({ pageSize: PAGE_SIZE, pageToken: pages.at(-1)?.nextPageToken ?? "" });
    pages.push(page);
    rows += Math.max(MIN_PAGE_ROWS, Object.values(page).filter(Array.isArray).flat().length);
    characters += JSON.stringify(page).length;
  } while (pages.at(-1)?.nextPageToken !== "");
  return pages;
}
