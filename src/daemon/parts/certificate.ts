/** Renews the node's certificate while the agent runs, without a restart. */
import { newSecret } from "../../base/ids.ts";
import { CertificateRenewer } from "../../cluster/certificates/renewal.ts";
import type { Store } from "../../cluster/store.ts";
import type { PartContext } from "./context.ts";

export function startCertificateRenewal(context: PartContext, store: Store, ready: Promise<void>): void {
  const { identity, certificate, vault, controllers, clock, log } = context;
  const renewal = new CertificateRenewer({
    nodeId: identity.nodeId,
    store,
    vault,
    identity: () => certificate.tls,
    install: async (renewed, cluster) => await certificate.replace(renewed, cluster),
    ready,
    newSecret,
    clock,
    log: log.child("certificates"),
  });
  controllers.start({
    name: "ca-watcher",
    duringReview: "runs",
    watches: ["cluster"],
    async reconcile() {
      const { cluster } = store.view();
      if (cluster !== null) await certificate.replace(null, cluster);
    },
  });
  controllers.start(renewal);
}
