/** Lets a node that has missed a switch catch up. During the switch, src/daemon/upgrade/switch/listener.ts serves the same methods. */
import { zstdCompressSync } from "node:zlib";
import type { Response, ServiceMethods } from "../../base/rpc/rpc.ts";
import { VERSION } from "../../base/version.ts";
import type { TableSnapshot } from "../../cluster/persistence/digest.ts";
import { encodeStateBackup } from "../../cluster/persistence/state-backup.ts";
import type { Cluster } from "../../model/cluster/cluster.ts";
import type { SwitchStatus } from "../../model/upgrade/switch.ts";
import { PROGRAM_LEVEL } from "../../state/feature-levels.ts";
import type { Position } from "../../state/state.ts";
import type { ApiHandlers, CallContext } from "../context.ts";
import { requireCluster } from "../lookup.ts";

export type StatePart = Response<"InternalUpgradeService", "DownloadSwitchState">;

/** Encodes only as fast as the caller reads. */
export function* encodeSwitchState(cluster: Cluster, position: Position, tables: readonly TableSnapshot[]): Iterable<StatePart> {
  const { id: clusterId, name, generation, level } = cluster;
  const head = { clusterId, name, generation, level, index: position.index, term: position.term, createdAtMs: 0, version: VERSION };
  yield { position: JSON.stringify(position) };
  for (const part of encodeStateBackup(head, tables)) yield { data: zstdCompressSync(part) };
}

export function createUpgradeService<Context>(
  getStatus: (context: Context) => SwitchStatus,
  readState: (context: Context) => Iterable<StatePart>,
): ServiceMethods<"InternalUpgradeService", Context> {
  return {
    GetSwitch: async (_request, context) => ({ level: PROGRAM_LEVEL, status: JSON.stringify(getStatus(context)) }),

    async *DownloadSwitchState(_request, context) {
      yield* readState(context);
    },
  };
}

/** The API is served only after the first commit at this level. */
export const upgradeService: ApiHandlers<"InternalUpgradeService"> = createUpgradeService<CallContext>(
  ({ store }) => {
    const { lastSwitch, generation } = requireCluster(store.view());
    return { switchId: lastSwitch?.id ?? "", generation, phase: "in-use", report: null, reason: "" };
  },
  ({ store, subsystems: { consensus } }) =>
    encodeSwitchState(requireCluster(store.view()), consensus.getPosition(), consensus.snapshotTables()),
);
