/** Renews the node's certificate while the agent runs, without a restart. */
import { asRoostError } from "../../base/errors.ts";
import { newSecret } from "../../base/ids.ts";
import { CertificateRenewer } from "../../cluster/certificates/renewal.ts";
import type { Store } from "../../cluster/store.ts";
import type { Cluster } from "../../model/cluster/cluster.ts";
import type { PartContext } from "./context.ts";

const RETRY_MS = 5_000;

/** @param ready resolves when the cluster has heard from this node; only then is it known whether the node needs a token first */
export function startCertificateRenewal(context: PartContext, store: Store, ready: Promise<void>): void {
  const { identity, certificate, vault, stopping, clock, log } = context;
  const renewal = new CertificateRenewer({
    nodeId: identity.nodeId,
    store,
    vault,
    identity: () => certificate.tls,
    install: async (renewed, cluster) => await certificate.replace(renewed, cluster),
    newSecret,
    clock,
    log: log.child("certificates"),
  });
  stopping.onStop(() => renewal.stop());
  let followed: Cluster | null = null;
  const followCas = (): void => {
    const { cluster } = store.view();
    if (cluster === null || cluster === followed || stopping.isStopping) return;
    followed = cluster;
    certificate.replace(null, cluster).catch((thrown: unknown) => {
      log.warn("failed to save the cluster's trusted CAs; retrying", { reason: asRoostError(thrown).message });
      followed = null;
      clock.after(RETRY_MS, followCas);
    });
  };
  stopping.onStop(store.subscribe(followCas));
  followCas();
  void ready.then(() => stopping.isStopping || renewal.start());
}
