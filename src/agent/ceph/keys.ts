/** The coordinator's work on keys. It has Ceph create those that are due, and makes Ceph's database match the state. */
import { runProgram } from "../../base/process/run.ts";
import { sealSecret } from "../../cluster/secrets/vault.ts";
import { ADMIN_KEY, type Ceph, getKeyPlace, MONITOR_KEY } from "../../model/ceph/ceph.ts";
import { getClientNode, planKeys } from "../../model/ceph/keys.ts";
import { checkStorageCanSpare } from "../../model/ceph/safety.ts";
import { isResponsive } from "../../model/node/node.ts";
import type { View } from "../../model/view.ts";
import { isDeepEqual } from "../../model/vm/validate.ts";
import type { CephClient } from "../../storage/ceph/client.ts";
import type { CephMaps, Osd } from "../../storage/ceph/maps.ts";
import type { Observation } from "../../storage/ceph/plan.ts";
import { formatKeyring, getCaps } from "./config.ts";
import type { CoordinatorEffects } from "./coordinator.ts";

type NewKey = { name: string; text: string; upFrom?: number };

/** The monitors cannot form without these two. */
export async function createFoundingKeys(effects: CoordinatorEffects, ceph: Ceph): Promise<boolean> {
  const create = async (): Promise<string> => (await runProgram("ceph-authtool", ["--gen-print-key"], { timeoutMs: 30_000 })).stdout.trim();
  return await storeKeys(
    effects,
    ceph,
    await Promise.all(
      [ADMIN_KEY, MONITOR_KEY].filter((name) => !(name in ceph.keys)).map(async (name) => ({ name, text: await create() })),
    ),
  );
}

/** Resolves to true if it has changed anything. */
export async function reconcileKeys(effects: CoordinatorEffects, client: CephClient, ceph: Ceph, seen: Observation): Promise<boolean> {
  const { store, admin, log } = effects;
  const { maps } = seen;
  const { due, obsolete } = planKeys(store.view(), ceph);
  const next = chooseNextKeys(store.view(), ceph, seen, due);
  const wrong = Object.keys(ceph.keys).filter((name) => !next.includes(name) && formatIfMissing(maps, name, admin.readKey(name)) !== "");
  const revoked = maps.entities.map(({ entity }) => entity).filter((entity) => isRevoked(store.view(), ceph, entity));
  if (wrong.length + next.length + obsolete.length + revoked.length === 0) return false;
  if ((await store.read({ timeoutMs: 5_000 })).ceph.get("self")?.revision !== ceph.revision) return false;
  log.info("updating Ceph's keys", { created: next.join(), restored: wrong.join(), revoked: revoked.join() });
  for (const entity of revoked) await client.command({ prefix: "auth rm", entity });
  const created: NewKey[] = [];
  let input = wrong.map((name) => formatIfMissing(maps, name, admin.readKey(name))).join("");
  for (const name of next) {
    // Only the monitors know which type of key they prefer. After an upgrade, it may be older than the default of `ceph-authtool`.
    const entity = `client.unused-${crypto.randomUUID()}`;
    const { key: text } = await client.query<{ key: string }>({ prefix: "auth get-or-create-key", entity });
    await client.command({ prefix: "auth rm", entity });
    created.push({ name, text, upFrom: findOsd(maps, name)?.up_from ?? 0 });
    input += formatIfMissing(maps, name, text);
  }
  // Ceph gets a key before any node does. If the proposal fails, the next round corrects Ceph.
  if (input !== "") await client.command({ prefix: "auth import" }, { input });
  return next.length + obsolete.length === 0 || (await storeKeys(effects, ceph, created, obsolete));
}

async function storeKeys({ store, nodeId }: CoordinatorEffects, ceph: Ceph, keys: NewKey[], deleted: string[] = []): Promise<true> {
  const seal = (name: string, text: string) => sealSecret(store.view().cluster, { place: getKeyPlace(name, ceph.keyGeneration), text });
  const created = keys.map(({ text, ...key }) => ({ ...key, secret: seal(key.name, text) }));
  await store.propose({ type: "ceph.set-keys", revision: ceph.revision, created, deleted }, { actor: `node:${nodeId}` });
  return true;
}

/** The admin and monitor keys go first, because they can read the others. A running OSD restarts for its new key, so those go node by node. */
function chooseNextKeys(view: View, ceph: Ceph, { maps, isSettled }: Observation, due: string[]): string[] {
  const first = due.find((name) => name === ADMIN_KEY || name === MONITOR_KEY);
  if (first !== undefined) return [first];
  const running = due.filter((name) => name in ceph.keys && findOsd(maps, name)?.up === 1);
  if (running.length < due.length) return due.filter((name) => !running.includes(name));
  const getNodeId = (name: string): string => view.cephDisks.get(findOsd(maps, name)!.uuid)!.nodeId;
  const mayRestart = (id: string): boolean => isResponsive(view.nodes.get(id)!) && checkStorageCanSpare(view, id) === null;
  const isRestartPending = maps.osdMap.osds.some(({ uuid, up, up_from }) => up === 1 && ceph.keys[`osd.${uuid}`]?.upFrom === up_from);
  const next = isSettled && !isRestartPending ? running.map(getNodeId).find(mayRestart) : undefined;
  return running.filter((name) => getNodeId(name) === next);
}

/** After a recovery, the rows may be older than Ceph. So the keys of unknown nodes stay, and so do client keys that are newer than the state's. */
function isRevoked({ nodes }: View, { keys }: Ceph, entity: string): boolean {
  // In the database, the monitors' key would override their keyring files. Nothing uses the bootstrap keys, which can create other keys.
  if (entity === MONITOR_KEY || entity.startsWith("client.bootstrap-")) return true;
  const node = nodes.get(getClientNode(entity) || entity.replace(/^mgr\./, ""));
  if (node === undefined || entity in keys) return false;
  if (entity.startsWith("mgr.")) return node.state === "removed" || (node.role !== "voter" && node.leftOut === undefined);
  const generations = Object.entries(keys).flatMap(([name, { generation }]) => (getClientNode(name) === node.id ? generation : []));
  return node.state === "removed" || (generations.length > 0 && Number(entity.split(".").at(-1)) < Math.min(...generations));
}

/** A keyring with this key, or nothing if Ceph's database has it or is not to have it. */
function formatIfMissing(maps: CephMaps, name: string, text: string): string {
  const osd = findOsd(maps, name);
  if (name === MONITOR_KEY || (name.startsWith("osd.") && osd === undefined)) return "";
  const entity = osd === undefined ? name : `osd.${osd.osd}`;
  const found = maps.entities.find((one) => one.entity === entity);
  return found?.key === text && isDeepEqual(found.caps, getCaps(entity)) ? "" : formatKeyring(entity, text);
}

function findOsd({ osdMap }: CephMaps, name: string): Osd | undefined {
  return osdMap.osds.find(({ uuid }) => name === `osd.${uuid}`);
}
