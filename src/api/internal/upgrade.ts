/** Lets a node that has missed a switch catch up. During the switch, src/daemon/upgrade/switch/listener.ts serves the same methods. */
import type { ServiceMethods } from "../../base/rpc/rpc.ts";
import { VERSION } from "../../base/version.ts";
import type { TableSnapshot } from "../../cluster/persistence/digest.ts";
import { encodeStateBackup } from "../../cluster/persistence/state-backup.ts";
import type { Cluster } from "../../model/cluster/cluster.ts";
import type { SwitchStatus } from "../../model/upgrade/switch.ts";
import { PROGRAM_LEVEL } from "../../state/feature-levels.ts";
import type { Position } from "../../state/state.ts";
import type { ApiHandlers, CallContext } from "../context.ts";
import { requireCluster } from "../lookup.ts";

/** The whole state at one position. */
export interface FrozenState {
  cluster: Cluster;
  position: Position;
  tables: TableSnapshot[];
}

export function createUpgradeService<Context>(
  getStatus: (context: Context) => SwitchStatus,
  freezeState: (context: Context) => FrozenState,
): ServiceMethods<"InternalUpgradeService", Context> {
  return {
    GetSwitch: async (_request, context) => ({ level: PROGRAM_LEVEL, status: JSON.stringify(getStatus(context)) }),

    async *DownloadSwitchState(_request, context) {
      const { cluster, position, tables } = freezeState(context);
      const { id: clusterId, name, generation, level } = cluster;
      yield { position: JSON.stringify(position) };
      const head = { clusterId, name, generation, level, index: position.index, term: position.term, createdAtMs: 0, version: VERSION };
      for (const data of encodeStateBackup(head, tables)) yield { data };
    },
  };
}

/** The API is served only after the first commit at this level. */
export const upgradeService: ApiHandlers<"InternalUpgradeService"> = createUpgradeService<CallContext>(
  ({ store }) => ({ switchId: requireCluster(store.view()).lastSwitch?.id ?? "", phase: "in-use", report: null, reason: "" }),
  ({ store, subsystems: { consensus } }) => ({
    cluster: requireCluster(store.view()),
    position: consensus.getPosition(),
    tables: consensus.snapshotTables(),
  }),
);
