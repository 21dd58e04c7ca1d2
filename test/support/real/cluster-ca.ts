/** The cluster's CA with its key, as a voter reads it beside its stopped agent. */
import { join } from "node:path";
import type { Ca } from "../../../src/cluster/certificates/ca.ts";
import { loadIdentity } from "../../../src/cluster/joining/identity.ts";
import { StateDb } from "../../../src/cluster/persistence/state-db.ts";
import { loadOrCreateNodeKey } from "../../../src/cluster/secrets/node-key.ts";
import { Vault } from "../../../src/cluster/secrets/vault.ts";
import type { Host } from "./loopback-hosts.ts";

export async function readClusterCa({ data }: Host): Promise<Ca> {
  const identity = (await loadIdentity(data))!;
  const db = await StateDb.open(join(data, "state"));
  const { state } = await db.load();
  await db.close();
  const vault = new Vault(identity.nodeId, await loadOrCreateNodeKey(identity.nodeId, { ROOST_ETC: `${data}-etc` }));
  return vault.ca(state, state.cluster!);
}
