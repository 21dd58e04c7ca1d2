/** The side of a new keeper that replaces a running one. The agent's side is `startSuccessor` in process.ts. */
import { createConnection } from "node:net";
import { sleep } from "../../base/async/timeout.ts";
import { RoostError } from "../../base/errors.ts";
import { isAlive } from "../../base/process/pid.ts";
import { type KeeperState, step } from "./machine.ts";
import { keeperPaths, type SuccessorGreeting, type TakeOverMessage } from "./process.ts";
import { type Handover, type KeeperRequest, LineReader } from "./protocol.ts";

/** A process in uninterruptible sleep may never exit. The agent then starts a keeper that does not wait for it. */
const EXIT_TIMEOUT_MS = 1_000;

/** Returns the state of a new keeper that knows its predecessor's VMs. If they may have been frozen since, it starts as after a crash. */
export function applyHandover(
  initial: KeeperState,
  { rules, grantedMs, registrations, validUntilMs }: Handover,
  nowMs: number,
): KeeperState {
  if (nowMs >= validUntilMs) return initial;
  const requests: KeeperRequest[] = [
    { op: "hello", ...rules },
    ...registrations.map((registration) => ({ op: "register" as const, ...registration })),
    { op: "settled" },
  ];
  // Without the length of a grant, it would leave no time to freeze.
  let state = { ...initial, grantedMs };
  for (const request of requests) {
    const result = step(state, { kind: "request", request }, nowMs);
    if (result.answer?.ok !== true) return initial;
    state = result.state;
  }
  // The guardian has not been fed yet.
  return { ...state, fed: initial.fed };
}

/**
 * Tells the agent that this keeper is ready, and resolves when the agent has killed the old one and that has released the watchdog. Null if the
 * agent has cancelled the replacement, or has exited. Call `end` once this keeper is responding.
 */
export async function awaitHandover(dataDir: string, greeting: SuccessorGreeting): Promise<{ handover: Handover; end(): void } | null> {
  const socket = createConnection(keeperPaths(dataDir).successorSocket);
  const message = await new Promise<TakeOverMessage | null>((resolve) => {
    const reader = new LineReader((value) => resolve(value as TakeOverMessage));
    socket.on("data", (chunk: Buffer) => reader.push(chunk) === null || socket.destroy());
    socket.on("error", () => resolve(null)).on("close", () => resolve(null));
    socket.write(`${JSON.stringify(greeting)}\n`);
  });
  if (message === null) return null;
  for (const endMs = performance.now() + EXIT_TIMEOUT_MS; isAlive(message.predecessor); await sleep(1))
    if (performance.now() >= endMs)
      throw new RoostError({ kind: "timeout", what: "waiting for the old keeper to exit", afterMs: EXIT_TIMEOUT_MS });
  return { handover: message.handover, end: () => socket.destroy() };
}
