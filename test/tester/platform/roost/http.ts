/** Webhooks arrive, and requests to `S3_URL` reach the S3 server in memory. */
import type { HttpOptions, HttpRequest } from "../../../../src/base/http.ts";
import { PATHS, S3_URL } from "../../testbed.ts";
import { takeCallFailure } from "../call-faults.ts";
import { currentProcess, takeTime } from "../kernel.ts";
import { setTimeout as sleep } from "../node/timers.ts";
import { getBucket, type S3Request, type S3Response, toS3Error } from "../s3.ts";

const LATENCY_MS = 10;

export class HttpClient {
  readonly #options: HttpOptions;

  constructor(options: HttpOptions) {
    this.#options = options;
  }

  async send({ method, url, headers = {}, body = [] }: HttpRequest): Promise<object> {
    if (url.origin !== S3_URL) return { destroy: () => ({ statusCode: 200 }) };
    const response = await this.#sendToS3({
      method,
      url,
      headers: Object.fromEntries(Object.entries(headers).map(([name, value]) => [name.toLowerCase(), String(value)])),
      body: Buffer.concat(body as Buffer[]),
    });
    return {
      statusCode: response.status,
      headers: { ...response.headers, date: new Date(currentProcess().simulation.wallMs).toUTCString() },
      async *[Symbol.asyncIterator]() {
        yield Buffer.from(response.body ?? "");
      },
    };
  }

  close(): void {}

  /** A bucket whose name begins with `near` is on the file server's export `backups`, and shares its faults. */
  async #sendToS3(request: S3Request): Promise<S3Response> {
    const { simulation, machine } = currentProcess();
    const [, bucket = "", ...key] = request.url.pathname.split("/").map(decodeURIComponent);
    await takeTime(LATENCY_MS);
    const fault = bucket.startsWith("near") ? machine.mounts.findFilesystem(PATHS.backups).fault : null;
    if (fault === "stalled") {
      await sleep(this.#options.silenceMs!);
      throw toNetworkError("ETIMEDOUT");
    }
    if (fault === "full" && request.method === "PUT") return toS3Error(507, "InsufficientCapacity");
    const failure = takeCallFailure(`s3.${request.method}`);
    if (failure === "refused") return toS3Error(403, "AccessDenied");
    if (failure === "unreachable") throw toNetworkError("ECONNREFUSED");
    const response = getBucket(simulation, bucket).respond(key.join("/"), request);
    await takeTime(LATENCY_MS);
    if (failure === "lost") throw toNetworkError("ECONNRESET");
    return response;
  }
}

function toNetworkError(code: string): Error {
  return Object.assign(new Error(code), { code });
}
