/**
 * Feature levels (RAFT-7). Each command has the level that it came with. The cluster's level is in its row. The leader raises it when every node can
 * apply the next one, and only then commands of that level are proposed. So the versions N and N−1 work in one cluster.
 */
import { RoostError } from "../base/errors.ts";
import { someOf } from "../base/some-of.ts";
import type { View } from "../model/view.ts";
import { COMMANDS, type CommandType } from "./commands.ts";

// Defined only in a binary that is built one level lower, for the test of upgrades (scripts/bundle.ts).
declare const __ROOST_LEVEL__: number | undefined;

/** What this program can apply. */
export const PROGRAM_LEVEL: number = typeof __ROOST_LEVEL__ === "undefined" ? 5 : __ROOST_LEVEL__;

/** The level of programs that do not say theirs (`roost version -o json`). */
export const UNTOLD_LEVEL = 3;

/**
 * True if this program can apply it. A command that no program knows must not get into the log, because it would stop every replica at each start.
 */
export function isKnown(type: string): type is CommandType {
  return Object.hasOwn(COMMANDS, type) && COMMANDS[type as CommandType].level <= PROGRAM_LEVEL;
}

export function clusterLevel(view: Pick<View, "cluster">): number {
  return view.cluster?.level ?? 1;
}

/**
 * From this level on a command is checked against its schema, and a proof against its node, and an exception while applying makes an event. With an
 * older log the results must stay as they were.
 */
export const CHECKED_LEVEL = 3;

/** The level from which on a VM can end because of its `host`, and from which on a VM waits longer if it ends soon after each start. */
export const ENDS_LEVEL = 3;

/** The level that virtual networks came with. */
export const NETWORKS_LEVEL = 4;

/** The level from which on each cluster has a pool `default`. */
export const POOL_LEVEL = 4;

/** The level from which on there are images, and nodes download them. */
export const IMAGES_LEVEL = 4;

/** From this level on the expiry of a node names the node's last park that the leader knew. */
export const PARK_NAMED_LEVEL = 4;

/** The level from which on a node says that its VMs are to leave it, because its host shuts down. */
export const LEAVING_LEVEL = 4;

/** The level from which on VMs can be frozen when their node has no quorum. */
export const FREEZE_LEVEL = 4;

/** The level from which on VMs that no roost has made are counted, and can be adopted. */
export const FOREIGN_LEVEL = 4;

/** The level that added stricter validation of commands, scoped join tokens and stable device addresses. Older logs replay without them. */
export const HARDENED_LEVEL = 5;

/** Nodes that cannot apply this level, with the level that they can apply; 0 if a node has not reported yet. */
export function heldBackBy(view: View, level: number): { name: string; level: number }[] {
  return [...view.nodes.values()]
    .filter((node) => node.state !== "removed" && node.leftOut === undefined)
    .map(({ name, info }) => ({ name, level: info === null ? 0 : (info.level ?? 1) }))
    .filter((node) => node.level < level)
    .toSorted((a, b) => (a.name < b.name ? -1 : 1));
}

/** The error for a command that not all nodes know yet; null if they do. */
export function whyNotYet(view: View, type: CommandType): RoostError | null {
  return whyBelow(view, COMMANDS[type].level, type);
}

/** The error for something that came with a later level, such as a new field of a command; null if the cluster has that level. */
export function whyBelow(view: View, level: number, what: string): RoostError | null {
  if (level <= clusterLevel(view)) return null;
  const nodes = heldBackBy(view, level);
  const names = someOf(nodes.map(({ name }) => name));
  return new RoostError(
    {
      kind: "precondition",
      reason: `${what} needs level ${level}, the cluster is at level ${clusterLevel(view)}${names === "" ? "" : `: ${names} cannot do more`}`,
    },
    nodes.length === 0
      ? "the level is raised within seconds; try again"
      : `upgrade roost on ${names}; the level is raised when all nodes have it`,
  );
}

/** Why a program cannot work in a cluster of this level, for people; null if it can. Two versions that follow each other work together. */
export function whyUnfit(programLevel: number, level: number): { reason: string; hint: string } | null {
  if (programLevel < level)
    return {
      reason: `it can apply level ${programLevel}, and the cluster is at level ${level}`,
      hint: "nodes cannot go back to it any more",
    };
  if (programLevel > level + 1)
    return {
      reason: `it is of level ${programLevel}, and the cluster is at level ${level}: one version was left out`,
      hint: `first upgrade all nodes to a version of level ${level + 1}`,
    };
  return null;
}

/** Refuses data that a newer program has written, because their rows may mean something that this program does not know. */
export function refuseNewer(view: Pick<View, "cluster">, what: string): void {
  const level = clusterLevel(view);
  if (level > PROGRAM_LEVEL) throw ofNewerProgram(`${what}, of level ${level}`);
}

/** The data are not damaged and must not be called so, because the advice for damaged data is to delete them. */
export function ofNewerProgram(what: string): RoostError {
  return new RoostError(
    { kind: "unsupported", what: `${what}, was written by a newer roost; to read it with this one (level ${PROGRAM_LEVEL})` },
    "nothing is damaged: use the version of roost that wrote it, which the other nodes run",
  );
}

/** Stops a replica that meets something unknown. Nothing is lost: a newer program continues there. */
export function unknownCommand(type: string, index: number): RoostError {
  return new RoostError(
    {
      kind: "unsupported",
      what: `command ${JSON.stringify(type)} at index ${index} of the log: this roost (level ${PROGRAM_LEVEL}) is too old for the cluster; it`,
    },
    "install the version of roost that the other nodes run and start this node again: it goes on where it stopped",
  );
}
