/** A proxy in front of moto. It honors idempotency tokens as Amazon does, hides Amazon's real addresses, and misbehaves on request. */
import { once } from "node:events";
import { createServer, type IncomingMessage, request as sendRequest, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { gunzipSync } from "node:zlib";
import aws4, { type Credentials } from "aws4";
import { SerialQueue } from "../../../src/base/async/concurrency.ts";

export interface LaunchedInstance {
  id: string;
  /** In 198.19.0.0/16, which is reserved for tests. */
  publicIp: string;
  /** Decoded and decompressed. */
  userData: string;
  tags: Record<string, string>;
}

export interface FrontOptions {
  /** The address to listen on. */
  host?: string;
  /** Called once for each instance, before the response is sent. A test can run the user data here. */
  onLaunch?(instance: LaunchedInstance): void | Promise<void>;
  onTerminate?(instance: LaunchedInstance): void | Promise<void>;
}

export interface FrontRequest {
  /** `RunInstances`, or the method and path for a REST API. */
  action: string;
  parameters: URLSearchParams;
}

interface MotoAccess {
  port: number;
  region: string;
  key: Credentials;
}

interface Reply {
  status: number;
  text: string;
}

const ERRORS = { throttle: [503, "RequestLimitExceeded"], "no-capacity": [500, "InsufficientInstanceCapacity"] } as const;

/** `lose-response`: the request is carried out, and then the connection is closed. */
export type Fault = keyof typeof ERRORS | "lose-response";

export class Ec2Front {
  /** Every instance that was launched through the front. */
  readonly launched: LaunchedInstance[] = [];
  readonly terminated = new Set<string>();
  readonly requests: FrontRequest[] = [];
  /** By action, and under `*` for all: the most requests that were in progress at once. */
  readonly peakConcurrency = new Map<string, number>();
  /** While this is set, new instances are added to `unlisted`. */
  listsLate = false;
  /** The ids that DescribeInstances leaves out. */
  readonly unlisted = new Set<string>();
  /** Awaited before moto gets a request, and before the client gets the response. They can delay either, or kill the client. */
  beforeRequest: (request: FrontRequest) => unknown = () => {};
  beforeResponse: (request: FrontRequest) => unknown = () => {};
  endpoint = "";

  readonly #server = createServer((request, response) => void this.#serve(request, response).catch(() => response.destroy()));
  readonly #faults: { action: string; fault: Fault }[] = [];
  readonly #active = new Map<string, number>();
  readonly #tokens = new Map<string, { id: string; parameters: string; reply: Reply }>();
  /** moto is not thread-safe. */
  readonly #queue = new SerialQueue();
  readonly #moto: MotoAccess;
  readonly #options: FrontOptions;

  private constructor(moto: MotoAccess, options: FrontOptions) {
    this.#moto = moto;
    this.#options = options;
  }

  static async start(moto: MotoAccess, options: FrontOptions): Promise<Ec2Front> {
    const front = new Ec2Front(moto, options);
    const { host = "127.0.0.1" } = options;
    await once(front.#server.listen(0, host), "listening");
    front.endpoint = `http://${host}:${(front.#server.address() as AddressInfo).port}`;
    return front;
  }

  /** The next `count` requests for the action fail. */
  fail(action: string, fault: Fault, count = 1): void {
    this.#faults.push(...Array.from({ length: count }, () => ({ action, fault })));
  }

  async stop(): Promise<void> {
    this.#server.closeAllConnections();
    await once(this.#server.close(), "close");
  }

  async #serve(incoming: IncomingMessage, response: ServerResponse): Promise<void> {
    const body = Buffer.concat(await incoming.toArray());
    const parameters = new URLSearchParams(incoming.url === "/" ? body.toString() : "");
    const request = { action: parameters.get("Action") ?? `${incoming.method} ${incoming.url}`, parameters };
    this.requests.push(request);
    const index = this.#faults.findIndex(({ action }) => action === request.action);
    const fault = index < 0 ? undefined : this.#faults.splice(index, 1)[0]?.fault;
    this.#count(request.action, 1);
    try {
      await this.beforeRequest(request);
      const { status, text } =
        fault === undefined || fault === "lose-response"
          ? await this.#queue.run(() => this.#execute(request, () => this.#forward(incoming, body)))
          : toError(ERRORS[fault][0], ERRORS[fault][1]);
      await this.beforeResponse(request);
      if (fault === "lose-response") response.destroy();
      else response.writeHead(status).end(text);
    } finally {
      this.#count(request.action, -1);
    }
  }

  #count(action: string, change: number): void {
    for (const key of [action, "*"]) {
      const active = (this.#active.get(key) ?? 0) + change;
      this.#active.set(key, active);
      this.peakConcurrency.set(key, Math.max(active, this.peakConcurrency.get(key) ?? 0));
    }
  }

  async #execute({ action, parameters }: FrontRequest, forward: () => Promise<Reply>): Promise<Reply> {
    if (action === "RunInstances") return await this.#launch(parameters, forward);
    const reply = await forward();
    if (action === "RegisterImage" && reply.status === 200) await this.#tagImage(/<imageId>([^<]*)/.exec(reply.text)![1]!, parameters);
    if (action === "DescribeInstances") return { ...reply, text: omitReservations(reply.text, this.unlisted) };
    const instance = this.launched.find(({ id }) => id === parameters.get("InstanceId.1"));
    if (action === "TerminateInstances" && reply.status === 200 && instance !== undefined && !this.terminated.has(instance.id)) {
      this.terminated.add(instance.id);
      await this.#options.onTerminate?.(instance);
    }
    return reply;
  }

  async #launch(parameters: URLSearchParams, forward: () => Promise<Reply>): Promise<Reply> {
    const token = parameters.get("ClientToken") ?? crypto.randomUUID();
    const known = this.#tokens.get(token);
    if (known !== undefined) {
      if (this.terminated.has(known.id)) return toError(400, "IdempotentInstanceTerminated");
      return known.parameters === parameters.toString() ? known.reply : toError(400, "IdempotentParameterMismatch");
    }
    const reply = await forward();
    if (reply.status !== 200) return reply;
    const read = (name: string): string => new RegExp(`<${name}>([^<]*)`).exec(reply.text)?.[1] ?? "";
    const bytes = Buffer.from(parameters.get("UserData") ?? "", "base64");
    const keys = [...parameters].filter(([name]) => /^TagSpecification\.1\.Tag\.\d+\.Key$/.test(name));
    const instance = {
      id: read("instanceId"),
      publicIp: read("ipAddress"),
      userData: (bytes[0] === 0x1f ? gunzipSync(bytes) : bytes).toString(),
      tags: Object.fromEntries(keys.map(([name, key]) => [key, parameters.get(name.replace(/Key$/, "Value")) ?? ""])),
    };
    this.#tokens.set(token, { id: instance.id, parameters: parameters.toString(), reply });
    this.launched.push(instance);
    if (this.listsLate) this.unlisted.add(instance.id);
    await this.#options.onLaunch?.(instance);
    return reply;
  }

  /** moto ignores the tags of RegisterImage. */
  async #tagImage(id: string, parameters: URLSearchParams): Promise<void> {
    const query = new URLSearchParams({ Action: "CreateTags", Version: "2016-11-15", "ResourceId.1": id });
    for (const [name, value] of parameters) if (name.includes(".Tag.")) query.set(name.slice(name.indexOf(".Tag.") + 1), value);
    const body = query.toString();
    const { headers } = aws4.sign({ service: "ec2", region: this.#moto.region, body }, this.#moto.key);
    await this.#forward({ method: "POST", url: "/", headers } as IncomingMessage, Buffer.from(body));
  }

  /** The headers stay as they are, because they are signed. */
  async #forward({ method = "", url: path = "", headers }: IncomingMessage, body: Buffer): Promise<Reply> {
    const { port, region, key } = this.#moto;
    // moto miscalculates the signature of a request without a body, which only CompleteSnapshot is.
    const sent =
      body.length > 0
        ? { headers, body }
        : aws4.sign({ service: "ebs", region, method, path, body: "{}", headers: { "Content-Type": "application/json" } }, key);
    const outgoing = sendRequest({ host: "127.0.0.1", port, method, path, headers: sent.headers, agent: false }).end(sent.body);
    const [message] = (await once(outgoing, "response")) as [IncomingMessage];
    const text = Buffer.concat(await message.toArray()).toString();
    return { status: message.statusCode!, text: text.replaceAll(">54.214.", ">198.19.") };
  }
}

function toError(status: number, code: string): Reply {
  return {
    status,
    text: `<Response><Errors><Error><Code>${code}</Code><Message>Injected by the test.</Message></Error></Errors></Response>`,
  };
}

function omitReservations(xml: string, ids: ReadonlySet<string>): string {
  let depth = 0;
  let start = 0;
  let kept = xml;
  for (const { 0: tag, index } of xml.matchAll(/<\/?item>/g)) {
    if (tag === "<item>" && depth++ === 0) start = index;
    if (tag !== "</item>" || --depth > 0) continue;
    const reservation = xml.slice(start, index + tag.length);
    if ([...ids].some((id) => reservation.includes(id))) kept = kept.replace(reservation, "");
  }
  return kept;
}
