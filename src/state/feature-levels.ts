/**
 * The feature level numbers the shape of the rows and the behavior of the appliers. A release has exactly one level, and all nodes that apply
 * a log have the same one. A cluster's level changes only through an offline migration, when all nodes switch to another release together.
 */
import { precondition, RoostError } from "../base/errors.ts";
import { COMMANDS, type CommandType } from "./commands.ts";

/** The level of this version. While an agent is running, it is also the level of its cluster. */
export const PROGRAM_LEVEL: number = 8;

/** An unknown command must never enter the log, because it would crash every node on every start. */
export function isKnownCommand(type: string): type is CommandType {
  return Object.hasOwn(COMMANDS, type);
}

/** Why a version cannot run in a cluster at this level, or null if it can. Only consecutive levels are compatible. */
export function checkProgramLevel(programLevel: number, level: number): { reason: string; hint: string } | null {
  if (programLevel < level)
    return {
      reason: `it supports feature level ${programLevel}, but the cluster is at level ${level}`,
      hint: "use a newer version; nodes can no longer be downgraded to this one",
    };
  if (programLevel > level + 1)
    return {
      reason: `it supports feature level ${programLevel}, but the cluster is at level ${level}; upgrades cannot skip a level`,
      hint: `first upgrade all nodes to a version with feature level ${level + 1}`,
    };
  return null;
}

/**
 * Rejects data that this version might misinterpret.
 * @throws RoostError if the level is not `PROGRAM_LEVEL`
 */
export function requireSupportedLevel(data: { level: number } | null, what: string): void {
  if (data === null) return;
  if (data.level > PROGRAM_LEVEL) throw newerVersionError(`${what} at feature level ${data.level}`);
  if (data.level !== PROGRAM_LEVEL) throw olderBuildError(what);
}

export function olderBuildError(what: string): RoostError {
  return precondition(
    "older-build",
    `${what} was written by an older build of roost, and this version cannot read or upgrade it`,
    "nothing was changed; back up your VMs with that build (`roost backup create`), move the data directory aside on every host, " +
      "create a new cluster with `roost up`, and restore the VMs from their backup store (`roost restore --all`)",
  );
}

/** Must not be reported as damage, because the advice for damaged data is to delete it. */
export function newerVersionError(what: string): RoostError {
  return new RoostError(
    { kind: "unsupported", what: `${what} (it was written by a newer version of roost; this version supports level ${PROGRAM_LEVEL})` },
    "the data is intact; install the version of roost that wrote it (the version running on the other nodes)",
  );
}

/** Stops a node at an unknown command. Nothing is lost: a newer version resumes from there. */
export function unknownCommandError(type: string, index: number): RoostError {
  return new RoostError(
    {
      kind: "unsupported",
      what: `command ${JSON.stringify(type)} at log index ${index} (this version of roost supports feature level ${PROGRAM_LEVEL} and is too old for the cluster)`,
    },
    "install the version of roost that the other nodes are running, then restart this node; it will resume where it left off",
  );
}
