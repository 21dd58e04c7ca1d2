/** Pools: where volumes are stored. The driver of a pool says which settings it needs. */
import { invalid, RoostError } from "../../base/errors.ts";
import type { Violation } from "../../base/errors.ts";
import type { ServiceMethods } from "../../base/rpc/rpc.ts";
import { isName, NAME_RULE } from "../../model/definition.ts";
import { isAnswering, type Node } from "../../model/node.ts";
import { POOL_DRIVERS, poolFaults } from "../../storage/open.ts";
import { propose, readState } from "../context.ts";
import type { CallContext } from "../context.ts";
import { toPool } from "../convert.ts";
import { findNode } from "../lookup.ts";
import { seenByNodes } from "../seen.ts";

/** The first node marks the folder of a new pool. The others look again after half a second. */
const hasPool =
  (poolId: string) =>
  ({ info }: Node): boolean =>
    info?.pools.some((pool) => pool.poolId === poolId && pool.available) === true;

export const poolService: ServiceMethods<"PoolService", CallContext> = {
  async CreatePool(request, context) {
    const { name, shared, requestId } = request;
    const kind = request.kind === "" ? "dir" : request.kind;
    const given = { ...request.settings, ...(request.path === "" ? {} : { path: request.path }) };
    const violations: Violation[] = isName(name) ? [] : [{ field: "name", message: `expected ${NAME_RULE}` }];
    violations.push(...poolFaults(kind, given));
    if (violations.length > 0) throw new RoostError({ kind: "invalid", violations });
    const { path, ...settings } = given;
    const refused = path === undefined ? null : await context.hooks.whyNoPool(path);
    if (refused !== null) throw refused;
    const isPlainFolder = kind === "dir" && Object.keys(settings).length === 0;
    const more = { ...(path === undefined ? {} : { path }), ...(isPlainFolder ? {} : { settings }) };
    const result = await propose(
      context,
      { type: "pool.create", pool: { id: context.newId(), name, kind, shared, confined: true, ...more } },
      requestId,
    );
    const id = result.ids?.[0] ?? context.store.view().poolIdByName.get(name) ?? "";
    if (shared) await seenByNodes(context, hasPool(id));
    const view = context.store.view();
    const pool = view.pools.get(id);
    return { pool: pool === undefined ? null : toPool(view, pool) };
  },

  async ListPools(request, context) {
    const { view, info } = await readState(context, request.consistency);
    const pools = [...view.pools.values()].toSorted((a, b) => (a.name < b.name ? -1 : 1));
    return { pools: pools.map((pool) => toPool(view, pool)), read: info };
  },

  async ListPoolKinds() {
    const kinds = [...POOL_DRIVERS].map(([kind, { about, settings }]) => ({
      kind,
      about,
      settings: Object.entries(settings).map(([name, one]) => ({ name, about: one.about, optional: one.isOptional === true })),
    }));
    return { kinds };
  },

  async TakeOverPool(request, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const id = view.poolIdByName.get(request.name) ?? "";
    const isShared = view.pools.get(id)?.shared === true;
    if (request.node === "" && !isShared) throw invalid("node", "expected the name of the node with the folder", "--node NODE");
    const [first] = [...view.nodes.values()].filter((node) => isAnswering(node) && node.witness !== true);
    const nodeId = request.node === "" && first !== undefined ? first.id : findNode(view, request.node).id;
    await propose(context, { type: "pool.take-over", name: request.name, nodeId }, request.requestId);
    await seenByNodes(context, hasPool(id), nodeId);
    const after = context.store.view();
    const pool = after.pools.get(id);
    return { pool: pool === undefined ? null : toPool(after, pool) };
  },

  async DeletePool(request, context) {
    await propose(context, { type: "pool.delete", name: request.name }, request.requestId);
    return {};
  },
};
