/** This node's daemons of the cluster storage. They keep running when the agent stops. */
import { CephDaemons } from "../../agent/ceph/daemons.ts";
import { LinkResponder } from "../../agent/ceph/link-probe.ts";
import { LinkMonitor } from "../../agent/ceph/links.ts";
import { withTimeout } from "../../base/async/timeout.ts";
import { ignore, runInBackground } from "../../base/failures.ts";
import { readCephKey } from "../../cluster/secrets/resource-secrets.ts";
import type { Store } from "../../cluster/store.ts";
import { findCeph } from "../../model/ceph/ceph.ts";
import type { PartContext } from "./context.ts";

const INTERVAL_MS = 1_000;
const LINK_INTERVAL_MS = 2_000;
const START_TIMEOUT_MS = 500;

export interface CephPart {
  describe: CephDaemons["describe"];
  /** The storage is serving other nodes, but not this one. */
  isCutOff: () => boolean;
  onChange(listener: () => void): void;
}

export async function startCephDaemons(context: PartContext, store: Store, removed: Promise<void>): Promise<CephPart> {
  const { config, identity, certificate, vault, services, stopping, controllers, clock } = context;
  const log = context.log.child("ceph");
  // The keyring files are checked every second.
  const known = new Map<string, { secret: string | undefined; key: string }>();
  const readKey = async (name: string): Promise<string> => {
    const secret = findCeph(store.view())?.keys[name]?.secret;
    if (secret === undefined || known.get(name)?.secret !== secret)
      known.set(name, { secret, key: await readCephKey(vault, certificate.tls, store.view(), name) });
    return known.get(name)!.key;
  };
  let notify = (): void => {};
  const effects = { nodeId: identity.nodeId, dataDir: config.data, store, services, readKey, clock, log };
  const daemons = new CephDaemons({ ...effects, onChange: () => notify() });

  const isNeeded = (): boolean => findCeph(store.view()) !== null && identity.witness !== true;
  let isRemoved = false;
  let hasWork = true;
  runInBackground(
    "waiting for the node's removal",
    removed.then(() => (isRemoved = true)),
  );
  stopping.onStop(async () => {
    if (isRemoved) await loop.settled().then(() => daemons.retire());
  });
  const loop = controllers.start({
    name: "storage-daemons",
    duringReview: "runs",
    // It sleeps until there is a cluster storage, and polls from then on.
    watches: () => !hasWork && isNeeded(),
    retryMs: { first: INTERVAL_MS, max: INTERVAL_MS },
    async reconcile() {
      hasWork = await daemons.reconcile();
      return { afterMs: hasWork || isNeeded() ? INTERVAL_MS : Infinity };
    },
  });
  const links = new LinkMonitor(effects);
  const responder = new LinkResponder();
  stopping.onStop(() => responder.listen(null));
  let reportedLinks = "{}";
  let isWatching = false;
  controllers.start({
    name: "storage-links",
    duringReview: "runs",
    watches: () => !isWatching && isNeeded(),
    async reconcile() {
      isWatching = isNeeded();
      responder.listen(isWatching ? (store.view().nodes.get(identity.nodeId)?.info?.ceph?.address ?? null) : null);
      if (isWatching) await links.check();
      const now = JSON.stringify(links.describe());
      if (now !== reportedLinks || links.isStranded()) notify();
      reportedLinks = now;
      return { afterMs: isWatching ? LINK_INTERVAL_MS : Infinity };
    },
  });
  // VMs wait for their pool anyway, and a restarted agent must renew its claims soon.
  await withTimeout(loop.settled(), START_TIMEOUT_MS, "starting Ceph", clock).catch(ignore("timeout"));
  return {
    describe: () => daemons.describe().then((own) => own && { ...own, ceph: { ...own.ceph, ...links.describe() } }),
    isCutOff: () => links.isStranded(),
    onChange: (listener) => (notify = listener),
  };
}
