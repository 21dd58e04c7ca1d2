/** What client commands share: global options, a connection, and running an action on several items. */
import type { Command } from "commander";
import { forEachConcurrently } from "../../base/async/concurrency.ts";
import { ANY_OPERATIONAL, ignore, isExpected } from "../../base/failures.ts";
import { rejectShortPrefix } from "../../base/ids.ts";
import type { jsonEncoder } from "../../base/rpc/json.ts";
import type { RpcClient } from "../../base/rpc/client.ts";
import { isReadMethod } from "../../base/rpc/method-rules.ts";
import type { Request, ResponseOut, ServiceName, UnaryMethod } from "../../base/rpc/rpc.ts";
import type { Consistency } from "../../gen/roost/v1/common.ts";
import { connect, refreshIfStale, resolveLocalTarget, resolveTarget, type Target } from "./context.ts";
import { EXIT, Exit, printError } from "../exit.ts";
import { guardDryRun, type Io, isDryRun } from "../io.ts";
import { type Column, type Format, isHumanFormat, parseFormat, printList, printValue } from "../output/format.ts";
import { sanitizingClient } from "./sanitizing-client.ts";
import { consentingClient, warningClient } from "./consent.ts";
import { parseDurationOption } from "../../base/text/option-values.ts";
import { RoostError, unavailable } from "../../base/errors.ts";

export interface GlobalOptions {
  output: string;
  timeout?: string;
  context?: string;
  socket?: string;
  /** The data directory of the local agent to call. */
  data?: string;
  stale?: boolean;
  /** File with an API token. */
  tokenFile?: string;
  /** Codes of accepted data losses. Some commands define this flag themselves, without a value. */
  acceptLoss?: string[] | boolean;
}

export interface Session {
  io: Io;
  client: RpcClient;
  /** `client.call` with the session's limits. A change gets a request ID, so that it is safe to retry on another node. */
  call: <S extends ServiceName, M extends UnaryMethod<S>>(service: S, method: M, request: Request<S, M>) => Promise<ResponseOut<S, M>>;
  format: Format;
  /** Whether the format is JSON or YAML. */
  isStructured: boolean;
  /** Prints a value as JSON, or as YAML if that is the format. */
  print: (value: unknown) => Promise<void>;
  /** Prints an API message, such as a `Vm`, as JSON or YAML. In the other formats, prints `text` instead. */
  printResult: (type: Parameters<typeof jsonEncoder>[0], message: object, text: string) => Promise<void>;
  /** Prints API messages of one type, such as `Vm`, as a table or an array. */
  printList: <T extends object>(type: Parameters<typeof jsonEncoder>[0], rows: T[], columns: Column<T>[]) => Promise<void>;
  /** The encoder for `-o json` and `-o yaml` of an API message, such as `Vm`. */
  json: typeof jsonEncoder;
  consistency: Consistency;
  /** The limits for a single call. */
  limits: { timeoutMs: number; signal: AbortSignal };
  /** The time limit for `--wait`. */
  waitMs: number;
  /** From `--timeout`. */
  givenTimeoutMs: number | null;
  /** Runs `work` in a session with another cluster and the same options. */
  withTarget: <T>(target: Target, work: (session: Session) => Promise<T>) => Promise<T>;
}

const CALL_TIMEOUT_MS = 15_000;
/** For a call that inspects the nodes. It does so several times, and a pool that hangs delays each. */
export const INSPECTION_TIMEOUT_MS = 60_000;
const WAIT_TIMEOUT_MS = 300_000;

function parseGivenTimeout({ timeout }: GlobalOptions): number | null {
  return timeout === undefined ? null : parseDurationOption("--timeout", timeout, 1);
}

/** The limits for a call that is made without a session. */
export function parseCallLimits(options: GlobalOptions): { timeoutMs: number } {
  return { timeoutMs: parseGivenTimeout(options) ?? CALL_TIMEOUT_MS };
}

/** The limits for a call that has a default timeout of its own. */
export function getCallLimits({ limits, givenTimeoutMs }: Session, defaultMs: number): Session["limits"] {
  return { ...limits, timeoutMs: givenTimeoutMs ?? defaultMs };
}

/** For a command whose tasks take longer than most. */
export function withDefaultWait(session: Session, defaultMs: number): Session {
  return { ...session, waitMs: session.givenTimeoutMs ?? defaultMs };
}

/** For a wait that has no limit of its own. Returns a function that throws once `--timeout` has passed. */
export function startGivenTimeout({ io, givenTimeoutMs: afterMs }: Session, what: string, hint: string): () => void {
  const startMs = io.nowMs();
  return () => {
    if (afterMs !== null && io.nowMs() - startMs >= afterMs) throw new RoostError({ kind: "timeout", what, afterMs }, hint);
  };
}

/** Runs a command and always disconnects. Use `votersOnly` for requests with secrets, which another node's owner could capture. */
export async function withSession(
  io: Io,
  command: Command,
  run: (session: Session) => Promise<void>,
  { votersOnly = false } = {},
): Promise<void> {
  const options = command.optsWithGlobals<GlobalOptions>();
  await runSession(io, options, await resolveTarget(io, options), run, votersOnly);
}

/** Like `withSession`, for a command that acts on this host. */
export async function withLocalSession(io: Io, command: Command, run: (session: Session) => Promise<void>): Promise<void> {
  const options = command.optsWithGlobals<GlobalOptions>();
  await runSession(io, options, await resolveLocalTarget(io, options), run);
}

async function runSession<T>(
  io: Io,
  options: GlobalOptions,
  target: Target,
  run: (session: Session) => Promise<T>,
  votersOnly = false,
): Promise<T> {
  const format = parseFormat(options.output);
  const timeoutMs = parseGivenTimeout(options);
  const voters = votersOnly ? target.file?.context.voters : undefined;
  using client = await connect(voters === undefined ? target : { ...target, nodes: voters });
  const codes = Array.isArray(options.acceptLoss) ? options.acceptLoss : [];
  const guarded = sanitizingClient(format, warningClient(io, consentingClient(io, guardDryRun(io, client), codes)));
  const limits = { timeoutMs: timeoutMs ?? CALL_TIMEOUT_MS, signal: io.signal };
  const json = (await import("../../base/rpc/json.ts")).jsonEncoder;
  const result = await run({
    io,
    client: guarded,
    call: (service, method, request) => guarded.call(service, method, isReadMethod(method) ? request : addRequestId(io, request), limits),
    format,
    isStructured: !isHumanFormat(format),
    print: (value) => printValue(io, format === "yaml" ? "yaml" : "json", value),
    printResult: async (type, message, text) => (isHumanFormat(format) ? io.out(text) : await printValue(io, format, json(type)(message))),
    printList: (type, rows, columns) => printList(io, format, rows, columns, json(type)),
    json,
    consistency: options.stale === true ? "CONSISTENCY_STALE" : "CONSISTENCY_LINEARIZABLE",
    limits,
    waitMs: timeoutMs ?? WAIT_TIMEOUT_MS,
    givenTimeoutMs: timeoutMs,
    withTarget: (other, work) => runSession(io, options, other, work),
  }).catch(async (thrown: unknown) => {
    throw isExpected(thrown, "unreachable") && (await isUpgrading(io, target)) ? agentRestartingError() : thrown;
  });
  if (!isDryRun(io)) await refreshIfStale(io, target);
  return result;
}

/** Between two agents, nothing listens on the socket. */
async function isUpgrading(io: Io, { endpoints: [socket = ""] }: Target): Promise<boolean> {
  if (!socket.startsWith("/")) return false;
  const last = await io.readFile(socket.replace(/[^/]*$/, "upgrade/last.json")).catch(ignore(ANY_OPERATIONAL, ""));
  return last.includes('"phase":"running"');
}

function agentRestartingError(): RoostError {
  const hint = "try again in a few seconds; VMs keep running. If the upgrade was interrupted, start the agent with `roost up`";
  return unavailable("unreachable", "this node is being upgraded, and its agent is restarting", hint);
}

export function addRequestId<T>(io: Io, request: T): T {
  const { requestId, dryRun } = request as { requestId?: string; dryRun?: boolean };
  return requestId !== undefined || dryRun === true ? request : { ...request, requestId: io.newId() };
}

const CONCURRENCY = 16;

/** Shows the named objects in order; missing ones only set the exit code. JSON is an object for one name, an array for several. */
export async function showEach<T>(
  { io, format }: Pick<Session, "io" | "format">,
  names: string[],
  { find, json, text }: { find: (name: string) => Promise<T>; json: (row: T) => object; text: (row: T) => string },
): Promise<void> {
  const found = new Map<string, T>();
  try {
    await forEachItem(io, names, async (name) => void found.set(name, await find(name)));
  } finally {
    const rows = [...new Set(names)].flatMap((name) => found.get(name) ?? []);
    const [only] = rows;
    if (format !== "json" && format !== "yaml") io.out(rows.map(text).join("\n"));
    else if (names.length > 1) await printValue(io, format, rows.map(json));
    else if (only !== undefined) await printValue(io, format, json(only));
  }
}

/** How to resolve names. With `destroys`, a short ID prefix is rejected (base/ids.ts). */
export interface NameCheck<T> {
  what: string;
  find: (name: string) => Promise<T>;
  destroys?: boolean;
}

/** Resolves and deduplicates all names first, so that a typo changes nothing. Use the ids afterwards: names can be reassigned. */
export async function findAll<T extends { id: string; name: string }>(
  io: Io,
  names: string[],
  { what, find, destroys = false }: NameCheck<T>,
): Promise<T[]> {
  const found = new Map<string, T>();
  try {
    await forEachItem(io, names, async (name) => {
      const row = await find(name);
      if (destroys) rejectShortPrefix(what, name, row);
      found.set(name, row);
    });
  } catch (thrown) {
    if (thrown instanceof Exit && names.length > 1) io.err("Nothing was changed.\n");
    throw thrown;
  }
  const rows = names.flatMap((name) => found.get(name) ?? []);
  return [...new Map(rows.map((row) => [row.id, row])).values()];
}

/** Processes the items concurrently, printing failures without stopping. The first failure sets the exit code. */
export async function forEachItem(io: Io, items: string[], act: (item: string) => Promise<void>, concurrency = CONCURRENCY): Promise<void> {
  const unique = [...new Set(items)];
  const codes: number[] = unique.map(() => EXIT.ok);
  await forEachConcurrently(unique.entries(), Math.min(concurrency, unique.length), async ([i, item]) => {
    try {
      await act(item);
    } catch (error) {
      if (io.signal.aborted) codes[i] = EXIT.interrupted;
      else codes[i] = error instanceof Exit ? error.code : printError(io, error, unique.length > 1 ? item : undefined);
    }
  });
  const failed = codes.find((code) => code !== EXIT.ok);
  if (failed !== undefined) throw new Exit(failed);
}

/** Like `forEachItem`, for the objects that `findAll` returns. */
export async function forEachRow<T extends { name: string }>(
  io: Io,
  rows: readonly T[],
  act: (row: T) => Promise<void>,
  concurrency = CONCURRENCY,
): Promise<void> {
  const byName = new Map(rows.map((row) => [row.name, row]));
  await forEachItem(io, [...byName.keys()], (name) => act(byName.get(name)!), concurrency);
}
