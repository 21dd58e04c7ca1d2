/** Decides what a start does with a data directory of an earlier level. */
import { existsSync } from "node:fs";
import { cp, mkdtemp } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { deferAsync } from "../../../base/defer.ts";
import { precondition } from "../../../base/errors.ts";
import { ignore } from "../../../base/failures.ts";
import { removeTree } from "../../../base/files/runtime-dirs.ts";
import { newId } from "../../../base/ids.ts";
import { isAlive } from "../../../base/process/pid.ts";
import { replaceProgram, selfCommand } from "../../../base/process/self.ts";
import type { Identity } from "../../../cluster/joining/identity.ts";
import { StateDb } from "../../../cluster/persistence/state-db.ts";
import type { Node } from "../../../model/node/node.ts";
import { STAGING_LABEL } from "../../../model/upgrade/release.ts";
import { chooseBase, planSwitch, type StopReport } from "../../../model/upgrade/switch.ts";
import { replaceBinary } from "../host.ts";
import { pinnedBinaryPath, previousBinaryPath } from "../paths.ts";
import { findInterruptedUpgrade, isAgentBeingReplaced } from "../progress.ts";
import { LEVEL_FILES, readStopReport } from "./data.ts";
import { findSwitchedVoter } from "./peers.ts";
import { readWatcher, type SwitchOrder, takeOrder } from "./records.ts";
import { startWatcher } from "./stage.ts";

interface OldDirectory {
  format: number;
  identity: Identity;
}

/** Returns how to switch. If the release is only staged, the pinned binary takes this process over, and it does not return. */
export async function chooseOrder(data: string, old: OldDirectory): Promise<SwitchOrder> {
  const order = (await takeOrder(data)) ?? (await planUnorderedStart(data, old));
  if (order === "stage") await replaceBinary(previousBinaryPath(data), pinnedBinaryPath(data));
  else if (order !== "pinned") return order;
  const watcher = await readWatcher(data);
  if (order === "stage" || watcher === null || !isAlive(watcher)) startWatcher(selfCommand()[0], data);
  return replaceProgram(pinnedBinaryPath(data));
}

/** Writes nothing to the data directory. @throws RoostError `precondition` if this version must not start on it */
export async function planUnorderedStart(data: string, old: OldDirectory): Promise<SwitchOrder | "pinned" | "stage"> {
  // An earlier release's own upgrade, which knows no switch, has started this process. It must roll back, unless it is meant to stage.
  const isReplacing = await isAgentBeingReplaced(data);
  // At once, because an agent that has crashed must be back before its claims expire. The watcher asks the other nodes.
  const pinned = pinnedBinaryPath(data);
  const isPinnedItself = selfCommand()[0] === pinned;
  // The power failed in such an upgrade, so nothing would roll it back.
  if (!isPinnedItself && (await findInterruptedUpgrade(data)) !== null) return "stage";
  if (existsSync(pinned) && !isPinnedItself && !isReplacing) return "pinned";
  const { identity } = old;
  const { own, others, generation, report } = await inspectCopy(data, old);
  if (own !== undefined && others.length === 0) {
    if ("problem" in chooseBase([report]))
      throw precondition(
        "upgrade-blocked",
        `the log in ${data} has entries that the previous version of roost has not applied, and this version cannot apply them`,
        "nothing was changed; install the previous binary again, start it with `roost up`, and stop it cleanly with `roost down`. Once its agent has exited, install and start this one",
      );
    return { kind: "switch", plan: planSwitch(newId(), [own]) };
  }
  if (own?.labels[STAGING_LABEL] !== undefined && !isPinnedItself && isReplacing) return "stage";
  if ((await findSwitchedVoter(others, identity.tls, { generation, switchId: null })) !== null) return { kind: "catch-up" };
  throw precondition(
    "upgrade-needs-switch",
    "this version of roost has a new feature level, so all nodes must switch to it together, and this node's cluster has not",
    "nothing was changed; while every node is running the previous version, start the upgrade with the new binary, as root on a voter: " +
      "`./roost upgrade --all FILE`. See `./roost docs upgrade`",
  );
}

/** Opening a database changes its files, even to read it. */
async function inspectCopy(
  data: string,
  { format, identity }: OldDirectory,
): Promise<{ own: Node | undefined; others: Node[]; generation: number; report: StopReport }> {
  const copy = await mkdtemp(join(tmpdir(), "roost-state-"));
  await using _ = deferAsync(() => removeTree(copy));
  for (const name of LEVEL_FILES) await cp(join(data, name), join(copy, name), { recursive: true }).catch(ignore("ENOENT"));
  await using db = await StateDb.open(join(copy, "state"));
  const { state } = await db.loadMigrated(format, identity.nodeId);
  // A node that a recovery has left out belongs to another log.
  const members = [...state.nodes.values()].filter((node) => node.state !== "removed" && node.leftOut === undefined);
  return {
    own: members.find(({ id }) => id === identity.nodeId),
    others: members.filter(({ id }) => id !== identity.nodeId),
    generation: state.cluster?.generation ?? 0,
    report: await readStopReport(copy, db, identity),
  };
}
