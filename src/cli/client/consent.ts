/** Consent to data loss, for every command (docs/explanation/safeguards.md#data-loss). `--yes` never gives it, because a script cannot know what it would lose. */
import { asRoostError } from "../../base/errors.ts";
import type { CallLimits, RpcClient } from "../../base/rpc/client.ts";
import type { Request, ServiceName, UnaryMethod } from "../../base/rpc/rpc.ts";
import { forEachConcurrently, SerialQueue } from "../../base/async/concurrency.ts";
import { sanitize } from "../../base/text/sanitize.ts";
import { confirm } from "../input/confirm.ts";
import { type Io, isDryRun, printWarnings } from "../io.ts";
import type { Session } from "./session.ts";
import { ANY_OPERATIONAL, isExpected } from "../../base/failures.ts";
import { formatProtectionLoss, mergeByAction, type ProtectionLoss } from "../../base/rpc/protection-losses.ts";
import type { DryRunResponse__Output } from "../../gen/roost/v1/dry_run.ts";

/**
 * Sends the codes of `--accept-loss` with each call. In a terminal, a call that is refused for lack of consent names its losses, asks, and is repeated.
 * @param codes the values of `--accept-loss`
 */
export function consentingClient(io: Io, client: RpcClient, codes: readonly string[]): RpcClient {
  // A command may have many calls in flight, but there is only one terminal.
  const prompts = new SerialQueue();
  return {
    ...client,
    async call(service, method, request, limits) {
      try {
        return await client.call(service, method, request, codes.length === 0 ? limits : { ...limits, acceptLoss: codes });
      } catch (error) {
        const { fault, hint } = asRoostError(error);
        if (
          fault.kind !== "precondition" ||
          fault.acceptLoss === undefined ||
          io.ask === null ||
          isDryRun(io) ||
          service === "DryRunService"
        )
          throw error;
        const consenting = { ...limits, acceptLoss: [fault.acceptLoss] };
        const losses = await previewLosses(client, service, method, request, consenting);
        const advice = hint === undefined ? [] : [`To keep the data: ${sanitize(hint)}.`];
        await prompts.run(() => confirm(io, [...losses, ...advice], "Accept this loss? It cannot be undone.", false));
        // The refusal may be cached under the old ID.
        return await client.call(service, method, withRequestId(request, io.newId()), consenting);
      }
    },
  };
}

/**
 * Asks for confirmation of a call, and names everything that it would destroy. Nobody has to confirm a call that is going to be refused.
 * @param intro what the call does, in the command's own words; by default, in those of its dry run
 */
export async function confirmCall<S extends ServiceName, M extends UnaryMethod<S>>(
  { io, client, limits }: Pick<Session, "io" | "client" | "limits">,
  [service, method, request]: [S, M, Request<S, M>],
  { intro, question, yes }: { intro?: string[]; question: string; yes: boolean },
): Promise<void> {
  if (yes || isDryRun(io)) return;
  const losses = await previewLosses(client, service, method, request, limits, intro === undefined).catch((error: unknown) => {
    const { fault } = asRoostError(error);
    // The call itself asks for this consent, with the whole list.
    if (fault.kind === "precondition" && fault.acceptLoss !== undefined && io.ask !== null) return [];
    throw error;
  });
  await confirm(io, [...(intro ?? []), ...losses], question, false);
}

/** A call as `[service, method, request]`. */
export type PlannedCall = readonly [service: string, method: string, request: object];

/** Like `confirm`, and also names the protection that the calls would cost. Each of them reports its own refusal later. */
export async function confirmCalls(
  { io, client, limits }: Pick<Session, "io" | "client" | "limits">,
  calls: () => readonly PlannedCall[],
  { lines, question, yes }: { lines: readonly string[]; question: string; yes: boolean },
): Promise<void> {
  if (yes || isDryRun(io) || lines.length === 0) return;
  const lost: DryRunResponse__Output["protectionLosses"] = [];
  const gaps = new Set<string>();
  const timeoutMs = Math.max(limits.timeoutMs, PREVIEW_TIMEOUT_MS);
  await forEachConcurrently(calls(), PREVIEW_CONCURRENCY, async ([service, method, request]) => {
    try {
      lost.push(...(await preview(client, service as never, method as never, request as never, { ...limits, timeoutMs })).protectionLosses);
    } catch (error) {
      if (!isExpected(error, ANY_OPERATIONAL)) throw error;
      if (isExpected(error, ["timeout", "unavailable"])) gaps.add("The protection that this may cost could not be checked.");
    }
  });
  await confirm(io, [...lines, ...describeProtectionLosses(lost), ...gaps], question, false);
}

const PREVIEW_CONCURRENCY = 4;
/** One call may stand for thousands of VMs. */
const PREVIEW_TIMEOUT_MS = 60_000;

export function describeProtectionLosses(losses: readonly Pick<ProtectionLoss, "vms" | "action">[]): string[] {
  return mergeByAction(losses).map((loss) => `${sanitize(formatProtectionLoss(loss))}.`);
}

/** Warns of the protection that each call costs, unless the `warnings` of its response do, which the command prints. */
export function warningClient(io: Io, client: RpcClient): RpcClient {
  // A command may try a call as a dry run first.
  const printed = new Set<string>();
  return {
    ...client,
    async call(service, method, request, limits) {
      const protectionLosses = limits.protectionLosses ?? [];
      const response = await client.call(service, method, request, { ...limits, protectionLosses });
      const { warnings = [] } = response as { warnings?: string[] };
      for (const text of protectionLosses.map((loss) => formatProtectionLoss(loss))) {
        if (!warnings.includes(text) && !printed.has(text)) printWarnings(io, [sanitize(text)]);
        printed.add(text);
      }
      return response;
    },
  };
}

/** One sentence for each thing that the call would destroy, and for the protection that it would cost. It throws what the call would. */
async function previewLosses<S extends ServiceName, M extends UnaryMethod<S>>(
  client: RpcClient,
  service: S,
  method: M,
  request: Request<S, M>,
  limits: CallLimits,
  withSummary = false,
): Promise<string[]> {
  const { summary, losses, protectionLosses } = await preview(client, service, method, request, limits);
  const actions = [...(withSummary ? [summary] : []), ...losses.map(({ action }) => action)];
  return [...actions.map((action) => `This will ${sanitize(action)}.`), ...describeProtectionLosses(protectionLosses)];
}

async function preview<S extends ServiceName, M extends UnaryMethod<S>>(
  client: RpcClient,
  service: S,
  method: M,
  request: Request<S, M>,
  limits: CallLimits,
): Promise<DryRunResponse__Output> {
  const { serviceDefinition } = await import("../../base/rpc/rpc.ts");
  const { path, requestSerialize } = serviceDefinition(`roost.v1.${service}`)[method]!;
  return await client.call("DryRunService", "DryRun", { method: path, request: requestSerialize(withRequestId(request, "")) }, limits);
}

function withRequestId<T>(request: T, requestId: string): T {
  return (request as { requestId?: string }).requestId ? { ...request, requestId } : request;
}
