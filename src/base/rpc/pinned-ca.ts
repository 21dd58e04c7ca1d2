/** Gets another cluster's CA certificate by its fingerprint. */
import { X509Certificate } from "node:crypto";
import { asRoostError, denied, invalid, unavailable } from "../errors.ts";
import { formatCauses } from "../text/words.ts";
import { parseAddress } from "../host-port.ts";
import { normalizeFingerprint } from "../http.ts";
import { sanitize } from "../text/sanitize.ts";
import { fetchServerChain } from "./server-certificates.ts";

/** Returns the CA certificate with this fingerprint, from the first endpoint that has it. */
export async function fetchPinnedCa(
  { endpoints, caFingerprint }: { endpoints: readonly string[]; caFingerprint: string },
  timeoutMs: number,
): Promise<string> {
  // A client would take anything else for a socket, which it does not verify.
  const bad = endpoints.find((endpoint) => parseAddress(endpoint) === null);
  if (bad !== undefined) throw invalid("endpoint", `expected HOST:PORT, not ${JSON.stringify(bad)}`);
  const pinned = normalizeFingerprint(caFingerprint);
  const fetchCa = async (endpoint: string): Promise<string> => {
    const chain = await fetchServerChain(endpoint, timeoutMs).catch((error: Error) => {
      throw unavailable("cloud-unreachable", sanitize(error.message));
    });
    const ca = chain.map((der) => new X509Certificate(der)).find(({ fingerprint256 }) => normalizeFingerprint(fingerprint256) === pinned);
    if (ca !== undefined) return ca.toString();
    const hint = "compare the fingerprint with the output of `roost cluster show` in that cluster";
    throw denied("ca-mismatch", `the CA of ${endpoint} does not have the configured fingerprint`, hint);
  };
  return await Promise.any(endpoints.map(fetchCa)).catch(({ errors }: AggregateError) => {
    const failures = (errors as unknown[]).map(asRoostError);
    throw (
      failures.find(({ fault }) => fault.kind === "denied") ??
      unavailable("cloud-unreachable", formatCauses(failures.map(({ message }, i) => ({ node: endpoints[i]!, cause: message }))))
    );
  });
}
