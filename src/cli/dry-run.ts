/**
 * `--dry-run` for every command that changes something (docs/design/api.md). The command runs as usual, but its changing calls become dry
 * runs, and it cannot write files or start programs. A report replaces its output, unless it declares `--dry-run` itself to print its own preview.
 */
import { type Command, Option } from "commander";
import { alreadyExists, asRoostError, assert, precondition } from "../base/errors.ts";
import { sanitize } from "../base/text/sanitize.ts";
import { isReadMethod } from "../base/rpc/method-rules.ts";
import type { RpcClient } from "../base/rpc/client.ts";
import type { DryRunResult } from "../base/rpc/dry-run-result.ts";
import { EXIT, Exit } from "./exit.ts";
import type { Handlers } from "./handlers.ts";
import type { ActiveDryRun, Io } from "./io.ts";
import { isHumanFormat, parseFormat, printValue } from "./output/format.ts";
import type { GlobalOptions } from "./client/session.ts";
import { formatEstimate } from "../model/pricing/format.ts";
import { formatProtectionLoss, type ProtectionLoss } from "../base/rpc/protection-losses.ts";

/** Commands that change nothing, by their last word or their full name. */
const READ_ONLY: ReadonlySet<string> = new Set([
  "list",
  "show",
  "explain",
  "export",
  "watch",
  "history",
  "tasks",
  "drivers",
  "lint",
  "forecast",
  "boot-script",
  "what-if",
  "log",
  "logs",
  "runs",
  "limits",
  "top",
  "status",
  "activity",
  "protection",
  "recovery-points",
  "backup files",
  "network paths",
  "events",
  "doctor",
  "support-bundle",
  "help",
  "docs",
  "version",
  "licenses",
  "completion",
  "__complete",
  "inventory",
  "ssh-config",
  "usage report",
  "scheduler plan",
  "scheduler replay",
  "scheduler rebalance",
]);

/** Commands without a dry run: they run a process, open an interactive session, log in, or measure. */
export const NO_DRY_RUN: ReadonlySet<string> = new Set([
  "daemon",
  "keeper",
  "upgrade-successor",
  "upgrade-watcher",
  "upgrade-installed",
  "login",
  "datacenter login",
  "ui",
  "libvirt-uri",
  "libvirt-server",
  "cluster bench",
  "driver test",
  "storage ceph",
  "terraform serve",
  "vm console",
  "vm ssh",
  "vm tunnel",
  "vm vnc",
]);

/** How calls of handlers are reported. A command with a dry run may call only these, and those in `guardHandlers`. */
const HOST_STEPS: Readonly<Record<string, string>> = {
  up: "start the agent on this host, and create a cluster if its data directory is empty",
  join: "join this host to the cluster and start its agent",
  install: "install roost as a service on this host",
  installProvider: "install the Terraform provider on this machine",
  uninstall: "remove the roost service and its networks from this host",
  readdress: "write the new addresses to this host's data directory",
} satisfies Partial<Record<keyof Handlers, string>>;

const STREAM_STEPS: Readonly<Record<string, string>> = {
  ConnectVm: "connect to the VM",
  DownloadFile: "download the file",
  DownloadGuestFile: "download the file",
  DownloadImage: "download the image",
  DownloadStateBackup: "download the cluster state",
  DownloadVm: "export the VM",
};

/** The dry run of one command line. It is inactive until the flag is parsed, so `io` and `handlers` can be handed out before parsing. */
export class DryRun implements ActiveDryRun {
  readonly io: Io;
  readonly handlers: Handlers;
  readonly #realIo: Io;
  readonly #results: DryRunResult[] = [];
  #active: { format: ReturnType<typeof parseFormat>; hasOwnPreview: boolean } | null = null;
  #hasPrinted = false;

  constructor(io: Io, handlers: Handlers) {
    this.#realIo = io;
    this.io = {
      ...io,
      dryRun: () => (this.#active === null ? null : this),
      out: (text) => {
        if (this.#active?.hasOwnPreview === false) return;
        this.#hasPrinted ||= text.trim() !== "";
        io.out(text);
      },
      err: (text) => (this.#isNarration(text) ? undefined : io.err(text)),
      writeFile: async (path, text) => (this.#active === null ? await io.writeFile(path, text) : this.#noteSkipped(`write ${path}`)),
      deleteFile: async (path) => (this.#active === null ? await io.deleteFile(path) : this.#noteSkipped(`delete ${path}`)),
      createFile: async (path, options) =>
        this.#active === null ? await io.createFile(path, options) : await this.#pretendToCreate(path, options?.replace),
      run: async (command) => (this.#active === null ? await io.run(command) : this.skip(`run ${command[0]}`)),
    };
    this.handlers = this.#guardHandlers(handlers);
  }

  /** Adds `--dry-run` and its alias `--plan` to a command, if it changes something. */
  addTo(command: Command, name: string): void {
    if (READ_ONLY.has(command.name()) || READ_ONLY.has(name) || NO_DRY_RUN.has(name)) return;
    const has = (flag: string): boolean => command.options.some(({ long }) => long === flag);
    const hasOwnPreview = has("--dry-run") || has("--plan");
    if (!has("--dry-run")) command.option("--dry-run", "Show what would change without changing it");
    if (!has("--plan")) command.addOption(new Option("--plan").hideHelp());
    command.hook("preAction", () => {
      const { dryRun, plan, output } = command.optsWithGlobals<GlobalOptions & { dryRun?: boolean; plan?: boolean }>();
      if (dryRun !== true && plan !== true) return;
      this.#active = { format: parseFormat(output), hasOwnPreview };
      command.setOptionValue("dryRun", true).setOptionValue("plan", true);
      if (has("--wait") || has("--no-wait")) command.setOptionValue("wait", false);
    });
  }

  wrap(client: RpcClient): RpcClient {
    // After a change, a stream would follow something that did not happen.
    const refuseStream = (_service: string, method: string): never =>
      this.#results.length > 0 ? this.#stop() : this.skip(getStep(STREAM_STEPS, method));
    return {
      call: async (service, method, request, limits) => {
        const path = `/roost.v1.${service}/${method}`;
        if (isReadMethod(method)) return await client.call(service, method, request, limits);
        const { serviceDefinition } = await import("../base/rpc/rpc.ts");
        const { toJson, getMethodTypes } = await import("../base/rpc/json.ts");
        const codec = serviceDefinition(`roost.v1.${service}`)[method]!;
        const { response, summary, effects, losses, protectionLosses, events, skipped, cost } = await client
          .call("DryRunService", "DryRun", { method: path, request: codec.requestSerialize(request) }, limits)
          .catch(explainOldNode);
        const decoded = response === undefined ? null : (codec.responseDeserialize(Buffer.from(response)) as object);
        this.#results.push({
          response: decoded && toJson(getMethodTypes(path).response, decoded),
          summary,
          effects,
          losses,
          protectionLosses: protectionLosses as ProtectionLoss[],
          events,
          skipped,
          ...(cost && { cost }),
        });
        if (decoded === null) throw new Exit(EXIT.ok);
        // Otherwise the report has them.
        if (this.#active?.hasOwnPreview === true) limits.protectionLosses?.push(...(protectionLosses as ProtectionLoss[]));
        return decoded as never;
      },
      watch: refuseStream,
      connect: refuseStream,
      close: () => client.close(),
      [Symbol.dispose]: () => client.close(),
    };
  }

  /**
   * Prints what the command would have done, unless it has printed its own preview. So a preview that is cut short is not silent. Does nothing outside a
   * dry run, or after a failure that left nothing to report.
   */
  async report(exitCode: number): Promise<void> {
    if (this.#active === null || (exitCode !== EXIT.ok && this.#results.length === 0)) return;
    if (this.#active.hasOwnPreview && (this.#hasPrinted || exitCode !== EXIT.ok || this.#results.length === 0)) return;
    const { format } = this.#active;
    if (!isHumanFormat(format)) return await printValue(this.#realIo, format, this.#results);
    const lines = this.#results.flatMap(({ summary, effects, losses, cost }) => [
      ...(summary === "" ? [] : summary.split("\n").map((line) => `Would ${line}`)),
      ...effects.map(({ vms, action }) => `${vms.join(", ")} would ${action}`),
      ...losses.map(({ action }) => `Would ${action}`),
      ...(cost ? [formatEstimate(cost)] : []),
    ]);
    this.#realIo.out((lines.length === 0 ? ["Nothing would change"] : [...new Set(lines)]).map((line) => `${sanitize(line)}\n`).join(""));
    this.#realIo.err("Dry run: nothing was changed.\n");
  }

  /** After its first change, a command's progress notes describe what did not happen. */
  #isNarration(text: string): boolean {
    if (this.#active?.hasOwnPreview !== false || this.#results.length === 0) return false;
    const isInReport = this.#results.some(({ protectionLosses }) =>
      protectionLosses.some((loss) => text.includes(formatProtectionLoss(loss))),
    );
    return isInReport || !/^ |(error|hint|warning):/.test(text);
  }

  #guardHandlers(handlers: Handlers): Handlers {
    // Without `yes`, these only report what they would do.
    const allowed: Partial<Handlers> = {
      readAgentPhase: async () => null,
      waitForAgentExit: async () => true,
      openToSend: (path) => handlers.openToSend(path),
      planUpgrade: (file, dataDir) => handlers.planUpgrade(file, dataDir),
      verifyRelease: (sha256, signature) => handlers.verifyRelease(sha256, signature),
      inspectRelease: (path) => handlers.inspectRelease(path),
      packVmdk: (path) => handlers.packVmdk(path),
      readImport: (path, options) => handlers.readImport(path, options),
      recover: (options) => this.#preview(handlers.recover({ ...options, yes: false })),
      rejoin: (options) => this.#preview(handlers.rejoin({ ...options, yes: false })),
      restore: (options) => this.#preview(handlers.restore({ ...options, yes: false })),
    };
    return new Proxy({} as Handlers, {
      get:
        (_empty, name: keyof Handlers) =>
        (...args: unknown[]): unknown => {
          const handler = this.#active === null ? handlers[name] : allowed[name];
          return handler === undefined ? this.skip(getStep(HOST_STEPS, name)) : Reflect.apply(handler, handlers, args);
        },
    });
  }

  #preview<T>(answer: T): T {
    if (this.#active !== null) this.#active.hasOwnPreview = true;
    return answer;
  }

  skip(step: string): never {
    this.#noteSkipped(step);
    return this.#stop();
  }

  async #pretendToCreate(path: string, replace = false): ReturnType<Io["createFile"]> {
    const taken = await this.#realIo.statFile(path);
    if (taken !== null && !(replace && taken.type === "file")) throw alreadyExists("file", path, "choose another file name");
    this.#noteSkipped(`write ${path}`);
    return { write: async () => {}, commit: async () => {}, [Symbol.asyncDispose]: async () => {} };
  }

  /** Unlike after `skip`, the command continues, because its later steps may be refused or change more. */
  #noteSkipped(step: string): void {
    this.#results.push({ response: null, summary: step, effects: [], losses: [], protectionLosses: [], events: [], skipped: [step] });
  }

  #stop(): never {
    throw new Exit(EXIT.ok);
  }
}

function getStep(steps: Readonly<Record<string, string>>, name: string): string {
  const step = steps[name];
  assert(step !== undefined, `${name} has no dry-run summary`);
  return step;
}

function explainOldNode(error: unknown): never {
  if (asRoostError(error).fault.kind !== "unsupported") throw error;
  const hint = "nothing was changed; upgrade the node first";
  throw precondition("dry-run-unsupported", "this node's version of roost does not support dry runs", hint);
}
