/** Asks other nodes about a switch, and fetches their state. */
import { zstdDecompressSync } from "node:zlib";
import { asRoostError } from "../../../base/errors.ts";
import { createClient, type RpcClient } from "../../../base/rpc/client.ts";
import { type TlsIdentity, VOTER_NAME } from "../../../base/rpc/rpc.ts";
import { objectSchema, wholeNumber } from "../../../base/schema.ts";
import { parseJsonAs } from "../../../base/text/json.ts";
import { decodeStateBackup } from "../../../cluster/persistence/state-backup.ts";
import { hasPhase, membershipSchema, type Observation, switchStatusSchema } from "../../../model/upgrade/switch.ts";
import { PROGRAM_LEVEL } from "../../../state/feature-levels.ts";
import type { Position, State } from "../../../state/state.ts";

const ASK_TIMEOUT_MS = 2_000;

const positionSchema = objectSchema<Position>({ index: wholeNumber, term: wholeNumber, membership: membershipSchema });

export interface PeerAddress {
  id: string;
  apiAddress: string;
}

/** Only a voter may say what the state is. Its certificate shows that, even to a node whose own state is outdated. */
export function connectToVoter({ id, apiAddress }: PeerAddress, tls: TlsIdentity): RpcClient {
  return createClient({ endpoints: [apiAddress], tls, serverName: VOTER_NAME, nodes: [id] });
}

export async function askPeer(client: RpcClient): Promise<Observation> {
  try {
    const { level, status } = await client.call("InternalUpgradeService", "GetSwitch", {}, { timeoutMs: ASK_TIMEOUT_MS });
    return level === PROGRAM_LEVEL ? parseJsonAs(switchStatusSchema, status, "another node's status") : "old";
  } catch (thrown) {
    return asRoostError(thrown).fault.kind === "unsupported" ? "old" : "unreachable";
  }
}

/**
 * Returns a voter from which this node can catch up, or null. After a recovery without this node, only `roost cluster rejoin` may replace its state.
 * With a `switchId`, it also accepts a voter that has only switched, in that switch.
 */
export async function findSwitchedVoter(
  peers: readonly PeerAddress[],
  tls: TlsIdentity,
  { generation, switchId }: { generation: number; switchId: string | null },
): Promise<PeerAddress | null> {
  const answers = await Promise.all(
    peers.map(async (peer) => {
      using client = connectToVoter(peer, tls);
      const seen = await askPeer(client);
      return { peer, seen: typeof seen === "object" && seen.generation !== generation ? "old" : seen };
    }),
  );
  const isOfSameSwitch = (seen: Observation): boolean =>
    typeof seen === "object" && seen.phase === "switched" && seen.switchId === switchId;
  return (answers.find(({ seen }) => hasPhase(seen, "in-use")) ?? answers.find(({ seen }) => isOfSameSwitch(seen)))?.peer ?? null;
}

export async function downloadState(client: RpcClient, timeoutMs: number): Promise<{ state: State; position: Position }> {
  const [first, ...parts] = await Array.fromAsync(client.watch("InternalUpgradeService", "DownloadSwitchState", {}, { timeoutMs }));
  const { state } = await decodeStateBackup(
    parts.map(({ data }) => zstdDecompressSync(data)),
    "the migrated state",
  );
  return { state, position: parseJsonAs(positionSchema, first?.position ?? "", "the position of the migrated state") };
}
