/**
 * Feature levels. Each command has the level that it came with. The cluster's level is in its row. The leader raises it when every node can
 * apply the next one, and only then commands of that level are proposed. So the versions N and N−1 work in one cluster.
 */
import { RoostError } from "../base/errors.ts";
import { formatList } from "../base/text/format-list.ts";
import { clusterLevel, LEVEL_5, MIN_LEVEL } from "../model/cluster/feature-level.ts";
import type { View } from "../model/view.ts";
import { COMMANDS, type CommandType } from "./commands.ts";

export { clusterLevel, LEVEL_5 };

/** What this program can apply. */
export const PROGRAM_LEVEL: number = 5;

/** An unknown command must never enter the log, because it would crash every replica on every start. */
export function isKnownCommand(type: string): type is CommandType {
  return Object.hasOwn(COMMANDS, type);
}

/** Nodes that cannot apply this level, with the level that they can apply; 0 if a node has not reported yet. */
export function listNodesBelowLevel(view: View, level: number): { name: string; level: number }[] {
  return [...view.nodes.values()]
    .filter((node) => node.state !== "removed" && node.leftOut === undefined)
    .map(({ name, info }) => ({ name, level: info === null ? 0 : (info.level ?? 1) }))
    .filter((node) => node.level < level)
    .toSorted((a, b) => (a.name < b.name ? -1 : 1));
}

/** The error for a command that not all nodes know yet; null if they do. */
export function checkCommandLevel(view: View, type: CommandType): RoostError | null {
  return checkFeatureLevel(view, COMMANDS[type].level, type);
}

/** The error for something that came with a later level, such as a new field of a command; null if the cluster has that level. */
export function checkFeatureLevel(view: View, level: number, what: string): RoostError | null {
  if (level <= clusterLevel(view)) return null;
  const nodes = listNodesBelowLevel(view, level);
  const names = formatList(nodes.map(({ name }) => name));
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
export function checkProgramLevel(programLevel: number, level: number): { reason: string; hint: string } | null {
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

/**
 * Refuses data whose rows may mean something else to this program. The oldest programs wrote no level.
 * @throws RoostError `unsupported` if the level is below `MIN_LEVEL` or above `PROGRAM_LEVEL`
 */
export function requireSupportedLevel(cluster: { level?: number } | null, what: string): void {
  if (cluster === null) return;
  const { level = 1 } = cluster;
  if (level > PROGRAM_LEVEL) throw newerVersionError(`${what}, of level ${level}`);
  if (level < MIN_LEVEL)
    throw new RoostError(
      { kind: "unsupported", what: `${what} is at feature level ${level}, and this roost needs level ${MIN_LEVEL} or later; reading it` },
      `nothing is damaged: upgrade the cluster with a roost of level ${MIN_LEVEL} first, then back it up and restore it with this one`,
    );
}

/** The data are not damaged and must not be called so, because the advice for damaged data is to delete them. */
export function newerVersionError(what: string): RoostError {
  return new RoostError(
    { kind: "unsupported", what: `${what}, was written by a newer roost; to read it with this one (level ${PROGRAM_LEVEL})` },
    "nothing is damaged: use the version of roost that wrote it, which the other nodes run",
  );
}

/** Stops a replica that meets something unknown. Nothing is lost: a newer program continues there. */
export function unknownCommandError(type: string, index: number): RoostError {
  return new RoostError(
    {
      kind: "unsupported",
      what: `command ${JSON.stringify(type)} at index ${index} of the log: this roost (level ${PROGRAM_LEVEL}) is too old for the cluster; it`,
    },
    "install the version of roost that the other nodes run and start this node again: it goes on where it stopped",
  );
}
