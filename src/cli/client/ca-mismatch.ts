/** Tells a context that trusts another CA than the cluster's from a cluster that is down. To gRPC both are a failed connection. */
import { asRoostError, denied } from "../../base/errors.ts";
import type { RpcClient } from "../../base/rpc/client.ts";

const PROBE_TIMEOUT_MS = 1_000;

/** The same client. If no node can be called, it looks whether their certificates are the reason, and says so. */
export function withCaMismatchHint(client: RpcClient, endpoints: readonly string[], ca: string): RpcClient {
  const explained = async (thrown: unknown): Promise<unknown> => {
    if (asRoostError(thrown).fault.kind !== "unavailable") return thrown;
    const { hasCaMismatch } = await import("../../base/rpc/server-certificates.ts");
    const answers = await Promise.all(endpoints.map((endpoint) => hasCaMismatch(endpoint, ca, PROBE_TIMEOUT_MS)));
    const strange = endpoints.filter((_, i) => answers[i] === true);
    if (strange.length === 0) return thrown;
    return denied(
      `the certificate of ${strange.join(", ")} is not from the CA that this context trusts`,
      "if the cluster has got a new CA (roost cluster rotate-ca), this context has ended: get a new one from an admin, or log in with roost login HOST:PORT; if it has not, somebody else answers there",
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
  };
}
