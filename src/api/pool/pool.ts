/** The methods of pools beyond the standard ones. */
import { invalid, notFound } from "../../base/errors.ts";
import { chooseNode, hasPool } from "../../model/node/choose.ts";
import { POOL } from "../../model/resources/pool.ts";
import { isPoolAllowedOn } from "../../model/pool/pool.ts";
import { POOL_DRIVERS } from "../../model/pool/drivers.ts";
import { type ApiHandlers, propose, readState } from "../context.ts";
import { findNode } from "../lookup.ts";
import { waitForNodes } from "../wait-for-nodes.ts";

/** A block pool has to be opened again first. */
const TAKE_OVER_TIMEOUT_MS = 10_000;

export const poolService: ApiHandlers<"PoolService"> = {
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
    await propose(
      context,
      { type: "pool.take-over", name: request.name, nodeId, ...(request.fromPool !== "" && { from: request.fromPool }) },
      request.requestId,
    );
    // So that `roost recovery show` lists all that the storage has.
    const isSearched = (): boolean => context.store.view().pools.get(id)?.takeOver?.awaitsSearch !== true;
    await waitForNodes(context, (node) => hasPool(node, id) && isSearched(), nodeId, TAKE_OVER_TIMEOUT_MS);
    if (row.shared && isSearched()) await waitForNodes(context, (node) => !isPoolAllowedOn(row, node.id) || hasPool(node, id));
    const after = context.store.view();
    const pool = after.pools.get(id);
    return { pool: pool === undefined ? null : POOL.toMessage(pool, after) };
  },
};
