/** After a recovery, counts the volumes in the cluster storage that the state does not know, so that nobody deletes it with them unawares. */
import type { Controller } from "../../cluster/controller.ts";
import type { Store } from "../../cluster/store.ts";
import { findCeph } from "../../model/ceph/ceph.ts";
import { locateKnownFiles } from "../../model/health/doctor.ts";
import type { Pool } from "../../model/pool/pool.ts";
import { findRecorderId } from "../../model/recovery/places.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import { isGeneratedFileName } from "../../model/volume/names.ts";
import type { StoragePool } from "../../storage/pool.ts";

/** Until there are none left. */
const INTERVAL_MS = 30_000;

interface Deps {
  nodeId: string;
  store: Pick<Store, "view" | "propose">;
  openPool: (name: string) => Promise<StoragePool>;
}

export function createPoolSurveyor({ nodeId, store, openPool }: Deps): Controller<Pool> {
  return {
    name: "pool-surveyor",
    duringReview: "runs",
    isActive: () => findCeph(store.view())?.isRecovered === true,
    watches: ["pools", "nodes"],
    select() {
      const view = store.view();
      const pool = view.pools.get(findCeph(view)!.poolId);
      return pool !== undefined && findRecorderId(view, pool) === nodeId ? [[pool.id, pool]] : [];
    },
    async reconcile(_run, pool) {
      const files = (await (await openPool(pool.name)).list()).filter(({ name }) => isGeneratedFileName(name));
      const { cluster, nodes } = store.view();
      const known = locateKnownFiles(store.view());
      const survey = {
        generation: cluster!.generation,
        unknownCount: files.filter(({ name }) => !known.has(`${pool.name}/${name}`)).length,
      };
      if (!isDeepEqual(nodes.get(nodeId)?.survey, survey))
        await store.propose({ type: "node.survey", ...survey }, { actor: `node:${nodeId}` });
      return { afterMs: survey.unknownCount === 0 ? Infinity : INTERVAL_MS };
    },
  };
}
