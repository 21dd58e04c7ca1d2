/** The methods of pools beyond the standard ones. */
import { denied, invalid, notFound } from "../../base/errors.ts";
import { decryptPoolSecrets } from "../../cluster/secrets/resource-secrets.ts";
import { chooseNode, hasPool } from "../../model/node/choose.ts";
import { POOL } from "../../model/resources/pool.ts";
import { isPoolAllowedOn } from "../../model/pool/pool.ts";
import { POOL_DRIVERS } from "../../model/pool/drivers.ts";
import { type ApiHandlers, propose, readState } from "../context.ts";
import { findNode } from "../lookup.ts";
import { waitForNodes } from "../query-nodes.ts";
import type { View } from "../../model/view.ts";
import { isAuthorized, parseRequest } from "../../storage/iscsi/protocol.ts";

export const poolService: ApiHandlers<"PoolService"> = {
  async GetPoolSecrets({ poolId }, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const node = context.identity.kind === "node" ? view.nodes.get(context.identity.nodeId) : undefined;
    if (node === undefined || node.state === "removed" || node.witness === true)
      throw denied("node-required", "only nodes that run VMs can read the secrets of a pool");
    const pool = view.pools.get(poolId);
    if (pool === undefined) throw notFound("pool", poolId);
    return { secrets: decryptPoolSecrets(context.vault, view, pool) };
  },

  async ExportVolume(request, context) {
    const { identity, hooks } = context;
    if (identity.kind !== "node") throw denied("node-required", "only nodes can read a volume from another node");
    // The caller may have learned of its job before this node did.
    await readState(context, "CONSISTENCY_LINEARIZABLE");
    return await hooks.exportVolume(identity.nodeId, request);
  },

  async CallStorageNode({ poolId, operation, params }, context) {
    const { identity, hooks, store, signal } = context;
    if (identity.kind !== "node") throw denied("node-required", "only nodes can call a storage node");
    const request = parseRequest(operation, params);
    const findAllowed = (view: View) => {
      const pool = view.pools.get(poolId);
      return pool !== undefined && isAuthorized(view, identity.nodeId, pool, request) ? pool : undefined;
    };
    // The caller may have learned of its claim or job before this node did.
    const pool = findAllowed(store.view()) ?? findAllowed((await readState(context, "CONSISTENCY_LINEARIZABLE")).view);
    if (pool === undefined)
      throw denied("node-not-assigned", `the calling node has no VM or job that needs the storage operation ${operation}`);
    return { result: JSON.stringify(await hooks.serveStorage(identity.nodeId, pool, request, signal)) };
  },

  async SyncReplica(request, { identity, hooks, signal }) {
    if (identity.kind !== "node") throw denied("node-required", "only nodes can sync a disk replica");
    return await hooks.syncReplica(identity.nodeId, request, signal);
  },

  async ListPoolDrivers() {
    const drivers = Object.entries(POOL_DRIVERS).map(([kind, { about, settings }]) => ({
      name: kind,
      about,
      settings: Object.entries(settings).map(([name, one]) => ({
        name,
        about: one.about,
        optional: one.isOptional === true,
        secret: one.isSecret === true,
      })),
    }));
    return { drivers };
  },

  async TakeOverPool(request, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const id = view.poolIdByName.get(request.name) ?? "";
    const row = view.pools.get(id);
    if (row === undefined) throw notFound("pool", request.name);
    if (request.node === "" && !row.shared)
      throw invalid("node", "is required for a local pool", "use `--node` to name the node that has the storage");
    const first = chooseNode(view.nodes.values(), { state: "responsive", role: "host", where: (node) => isPoolAllowedOn(row, node.id) });
    const nodeId = request.node === "" && first !== undefined ? first.id : findNode(view, request.node).id;
    await propose(context, { type: "pool.take-over", name: request.name, nodeId }, request.requestId);
    await waitForNodes(context, (node) => hasPool(node, id), nodeId);
    const after = context.store.view();
    const pool = after.pools.get(id);
    return { pool: pool === undefined ? null : POOL.toMessage(pool, after) };
  },
};
