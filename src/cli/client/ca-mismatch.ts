/** Distinguishes a context that trusts the wrong CA from a cluster that is down. gRPC reports both as a failed connection. */
import { asRoostError, denied } from "../../base/errors.ts";
import type { RpcClient } from "../../base/rpc/client.ts";

const PROBE_TIMEOUT_MS = 1_000;

/** Wraps a client so that, when no node is reachable, it checks whether their certificates are the cause. */
export function withCaMismatchHint(client: RpcClient, endpoints: readonly string[], ca: string): RpcClient {
  const explained = async (thrown: unknown): Promise<unknown> => {
    if (asRoostError(thrown).fault.kind !== "unavailable") return thrown;
    const { hasCaMismatch } = await import("../../base/rpc/server-certificates.ts");
    const answers = await Promise.all(endpoints.map((endpoint) => hasCaMismatch(endpoint, ca, PROBE_TIMEOUT_MS)));
    const strange = endpoints.filter((_, i) => answers[i] === true);
    if (strange.length === 0) return thrown;
    return denied(
      "ca-mismatch",
      `the certificate of ${strange.join(", ")} is not signed by the CA that this context trusts`,
      "if the cluster's CA was rotated, get a new context from an admin or run `roost login HOST:PORT`; otherwise, a different server is responding at that address",
    );
  };
  return {
    call: async (service, method, request, limits) => {
      try {
        return await client.call(service, method, request, limits);
      } catch (thrown) {
        throw await explained(thrown);
      }
    },
    async *watch(service, method, request, limits) {
      try {
        yield* client.watch(service, method, request, limits);
      } catch (thrown) {
        throw await explained(thrown);
      }
    },
    async *connect(service, method, requests, limits) {
      try {
        yield* client.connect(service, method, requests, limits);
      } catch (thrown) {
        throw await explained(thrown);
      }
    },
    close: () => client.close(),
    [Symbol.dispose]: () => client.close(),
  };
}
