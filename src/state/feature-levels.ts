/**
 * The feature level numbers the shape of the rows and the behavior of the appliers. A release has exactly one level, and all nodes that apply
 * a log have the same one. A cluster's level changes only through an offline migration, when all nodes switch to another release together.
 */
import { RoostError } from "../base/errors.ts";
import { COMMANDS, type CommandType } from "./commands.ts";

/** The level of this version. While an agent is running, it is also the level of its cluster. */
export const PROGRAM_LEVEL: number = 8;

/** An unknown command must never enter the log, because it would crash every node on every start. */
export function isKnownCommand(type: string): type is CommandType {
  return Object.hasOwn(COMMANDS, type);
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
