/**
 * Sends a series of commands to a VM's guest agent. Processes and open files are part of the guest, so each command goes to the node that has
 * the VM at that moment, and the series outlasts a migration, a pause or a freeze.
 */
import { sleep } from "../../base/async/timeout.ts";
import { asRoostError, precondition, type RoostError } from "../../base/errors.ts";
import { isExpected, tryParseJson } from "../../base/failures.ts";
import type { RpcClient } from "../../base/rpc/client.ts";
import { type Schema, object, optional, text, validateSchema } from "../../base/schema.ts";
import type { CallGuestAgentRequest__Output, CallGuestAgentResponse__Output } from "../../gen/roost/v1/internal.ts";
import { type AgentCommand, GuestAgentError, isRefusal } from "../../hypervisor/guest-agents.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { resolveSettings } from "../../model/settings.ts";
import { type GuestSystem, POSIX, WINDOWS } from "../../model/vm/guest-commands.ts";
import { getGuest } from "../../model/vm/guest.ts";
import { formatVmState } from "../../model/vm/lifecycle.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { vmGoneError } from "../../agent/guest-agents/guest.ts";
import { requireRole, requireStrongAuth } from "../auth/authorize.ts";
import { unfiltered } from "../auth/vdc-scope.ts";
import type { CallContext } from "../context.ts";
import { locateGuest, requireCanForward } from "./guest-location.ts";
import { quiescedError } from "../../model/vm/guest-agent.ts";

/** How long a command waits for a guest that is paused, frozen or between two nodes. */
const PATIENCE_MS = 30_000;
/** A migration may never converge. */
const MIGRATION_PATIENCE_MS = 300_000;
const RETRY_MS = 250;
const MAX_LOSSES = 3;
const NODE_TIMEOUT_MS = 60_000;
/** After these errors, the guest has certainly not seen the command. */
const NOT_SENT = ["vm-moved", "vm-quiesced", "guest-paused", "guest-agent-busy", "not-found"];

interface SendOptions {
  /** It must not run twice, so it is not repeated if its outcome is unknown. With an ID, not even by another node. */
  once?: { id: string };
  /** Wall clock. */
  untilMs?: number;
  signal?: AbortSignal;
}

/**
 * Throws unless the VM is running, and the caller may run commands in it.
 * @param isContinued an earlier call of the same copy has required a recent login
 */
export async function openGuestChannel(context: CallContext, reference: string, isContinued = false): Promise<GuestChannel> {
  const { identity, store } = context;
  const { vm, node } = await locateGuest(context, reference, isContinued ? ["paused"] : []);
  const what = `running commands and copying files in VM ${vm.definition.name}`;
  const right = resolveSettings(store.view().cluster)["vm.execRole"];
  if (right === "none") {
    const hint = "an admin of the cluster can allow it with `roost settings set vm.execRole operator`";
    throw precondition("exec-disabled", `${what} is turned off for this cluster`, hint);
  }
  requireRole(identity, store.view(), { right, scope: getVdcName(vm.definition), what });
  if (identity.kind === "user" && !isContinued) requireStrongAuth(identity, what, "recent");
  if (node.id !== context.nodeId) requireCanForward(context);
  // The freeze for a backup is short enough to wait for.
  if (!isContinued && getGuest(vm).quiesced?.owner.startsWith("user:") === true) throw quiescedError(vm);
  return new GuestChannel(context, vm, isContinued);
}

export class GuestChannel implements Disposable {
  readonly vm: Vm;
  readonly #context: CallContext;
  readonly #clients = new Map<string, RpcClient>();
  #hasAnswered: boolean;
  #losses = 0;

  constructor(context: CallContext, vm: Vm, hasAnswered: boolean) {
    this.#hasAnswered = hasAnswered;
    this.#context = context;
    this.vm = vm;
  }

  [Symbol.dispose](): void {
    for (const client of this.#clients.values()) client.close();
  }

  nowMs(): number {
    return this.#context.nowMs();
  }

  /** Why the caller may no longer use the guest, or null. A command or a copy can outlast their account, or the VM's stay in their vdc. */
  checkAccess(): RoostError | null {
    const { identity, store, reauthenticate } = this.#context;
    const vdc = getVdcName((unfiltered(store.view()).vms.get(this.vm.id) ?? this.vm).definition);
    try {
      reauthenticate();
      if (vdc !== getVdcName(this.vm.definition))
        requireRole(identity, store.view(), { right: "operator", scope: null, what: `using VM ${this.vm.definition.name} after its move` });
      return null;
    } catch (thrown) {
      return asRoostError(thrown);
    }
  }

  requireAccess(): void {
    const refusal = this.checkAccess();
    if (refusal !== null) throw refusal;
  }

  /** The definition decides only if the agent does not say. */
  async detectSystem(): Promise<GuestSystem> {
    const { id } = await this.send({ execute: "guest-get-osinfo" }, object({ id: optional(text) })).catch((thrown: unknown) => {
      if (!isExpected(thrown, "guest-command-disabled") && !isRefusal(thrown)) throw thrown;
      return { id: this.vm.definition.os === "windows" ? "mswindows" : "" };
    });
    return id === "mswindows" ? WINDOWS : POSIX;
  }

  /** Returns the answer, which has this schema. */
  async send<T>(command: AgentCommand, schema: Schema<T>, options: SendOptions = {}): Promise<T> {
    const { once, signal } = options;
    let { untilMs = this.nowMs() + PATIENCE_MS } = options;
    const migrationUntilMs = Math.max(untilMs, this.nowMs() + MIGRATION_PATIENCE_MS);
    for (;;) {
      const vm = this.#requireStarted();
      if (vm.state === "migrating" && this.nowMs() >= migrationUntilMs)
        throw precondition(
          "guest-unreachable",
          `cannot reach the guest agent: VM ${this.vm.definition.name} is still migrating`,
          "try again when the migration has ended",
        );
      try {
        // If a migration cuts a message in two, the guest agent stops responding, or the target's QEMU ends.
        if (vm.state === "migrating") untilMs = Math.max(untilMs, this.nowMs() + PATIENCE_MS);
        else return this.#parse(command, schema, await this.#forward(vm, command, once?.id ?? ""));
      } catch (thrown) {
        if (!this.#mayRetry(vm, thrown, once === undefined) || this.nowMs() >= untilMs) throw toFinalError(thrown);
      }
      await sleep(RETRY_MS, signal);
      signal?.throwIfAborted();
    }
  }

  /** For a command that the caller can repeat only after preparing it again. Null if its outcome is unknown. */
  async sendUnlessLost<T>(command: AgentCommand, schema: Schema<T>): Promise<T | null> {
    try {
      return await this.send(command, schema, { once: { id: "" } });
    } catch (error) {
      const isLost =
        (error instanceof GuestAgentError && error.trouble === "silent") || isExpected(error, ["guest-unreachable", "hypervisor-failed"]);
      if (!isLost || ++this.#losses > MAX_LOSSES) throw error;
      return null;
    }
  }

  #requireStarted(): Vm {
    const vm = unfiltered(this.#context.store.view()).vms.get(this.vm.id);
    if (vm !== undefined && ["running", "migrating", "paused", "shutdown"].includes(vm.state)) return vm;
    throw precondition("vm-not-running", `VM ${this.vm.definition.name} is now ${formatVmState(vm?.state ?? "deleted")}`);
  }

  async #forward({ id: vmId, claim }: Vm, command: AgentCommand, onceId: string): Promise<CallGuestAgentResponse__Output> {
    const { nodeId, store, dialer } = this.#context;
    const request = { vmId, command: Buffer.from(JSON.stringify(command)), onceId };
    const node = store.view().nodes.get(claim?.nodeId ?? "");
    if (node === undefined || node.id === nodeId) return await callLocalAgent(this.#context, request);
    const client = this.#clients.getOrInsertComputed(node.id, () => dialer.connect(node.id, node.apiAddress));
    return await client.call("InternalHostService", "CallGuestAgent", request, { timeoutMs: NODE_TIMEOUT_MS });
  }

  #parse<T>({ execute }: AgentCommand, schema: Schema<T>, { answer, trouble, detail }: CallGuestAgentResponse__Output): T {
    this.#hasAnswered ||= trouble === "" || trouble === "refused";
    if (trouble === "absent" || trouble === "silent") throw new GuestAgentError(trouble, detail);
    if (trouble !== "") throw this.#explainRefusal(execute, detail);
    const value: unknown = tryParseJson(Buffer.from(answer).toString());
    if (validateSchema(schema, value) !== null) throw new GuestAgentError("refused", `its answer to ${execute} is malformed`);
    return value as T;
  }

  #explainRefusal(execute: string, detail: string): RoostError {
    if (/^handle .* has not been found/.test(detail)) return new GuestAgentError("refused", "the guest or its agent has restarted");
    if (!/has (?:been disabled|not been found)/.test(detail)) return new GuestAgentError("refused", detail);
    return precondition(
      "guest-command-disabled",
      `the guest agent in VM ${this.vm.definition.name} does not allow ${execute}`,
      "allow it in the guest agent's configuration, and restart the guest agent (see `roost docs guests`)",
    );
  }

  #mayRetry({ state }: Vm, thrown: unknown, isRepeatable: boolean): boolean {
    if (isExpected(thrown, NOT_SENT)) return true;
    // Most guests that do not answer the first command have no agent.
    if (!this.#hasAnswered && state === "running") return false;
    if (thrown instanceof GuestAgentError) return thrown.trouble === "absent" || (thrown.trouble === "silent" && isRepeatable);
    return isRepeatable && isExpected(thrown, ["unavailable", "timeout", "hypervisor-failed"]);
  }
}

/** A client repeats an `unavailable` call at another node, which would start all over. */
function toFinalError(thrown: unknown): unknown {
  if (!isExpected(thrown, ["unavailable", "not-found"])) return thrown;
  return precondition("guest-unreachable", `cannot reach the guest agent: ${asRoostError(thrown).message}`);
}

/** Runs on the VM's node. */
export async function callLocalAgent(
  { store, subsystems }: CallContext,
  { vmId, command, onceId }: CallGuestAgentRequest__Output,
): Promise<CallGuestAgentResponse__Output> {
  const vm = unfiltered(store.view()).vms.get(vmId);
  if (vm === undefined || subsystems.guests === null) throw vmGoneError();
  try {
    const answer = await subsystems.guests.get(vm).run(JSON.parse(Buffer.from(command).toString()) as AgentCommand, onceId);
    return { answer: Buffer.from(JSON.stringify(answer ?? null)), trouble: "", detail: "" };
  } catch (error) {
    if (error instanceof GuestAgentError) return { answer: Buffer.alloc(0), trouble: error.trouble, detail: error.detail };
    throw error;
  }
}
