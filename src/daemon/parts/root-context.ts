/** Lets leader services use the API's own code. */
import { localRootIdentity } from "../../api/auth/authenticate.ts";
import type { CallContext, ServerContext } from "../../api/context.ts";
import type { PartContext } from "./context.ts";

const CALL_TIMEOUT_MS = 60_000;

/** Returns a function that creates a call context with the permissions of this node's root. */
export function createRootContexts({ stopping, clock }: PartContext, server: ServerContext): () => CallContext {
  const ending = new AbortController();
  stopping.onStop(() => ending.abort());
  return () => ({
    ...server,
    identity: localRootIdentity(server.store.view(), server.nodeId),
    from: "",
    fingerprint: () => "",
    reauthenticate: () => {},
    deadlineMs: clock.wallMs() + CALL_TIMEOUT_MS,
    signal: ending.signal,
  });
}
