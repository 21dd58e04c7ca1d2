/** Power devices, and the attempts to switch a node off with them. */
import { either, flag, nullable, object, oneOf, text, wholeNumber } from "../../base/schema.ts";
import { fenceDeviceSchema } from "../../model/fencing.ts";
import { command } from "./declaration.ts";

export const FENCING_COMMANDS = {
  /** Adds a power device to a node, or replaces the one with the same name. */
  "fencing.set": command({ nodeId: text, device: fenceDeviceSchema }),
  /** Removes one device, or with null all of them. */
  "fencing.unset": command({ nodeId: text, device: nullable(text) }),
  /** The intent to switch a node off, before anything is done. The answer is the attempt's id. If an attempt is open already, it is that one. */
  "fence.begin": command({
    nodeId: text,
    why: text,
    /** The leader decided this itself, in its term; otherwise the actor ordered it. */
    auto: flag,
  }),
  /** The leader chooses the node that tries next. An earlier try does not count any more. */
  "fence.try": command(
    {
      nodeId: text,
      attempt: wholeNumber,
      executorId: text,
      /** Begins a new round, because all nodes that could try have tried. */
      newRound: flag,
      /** Why the earlier try is over, if its node did not report it. */
      gaveUp: nullable(text),
    },
    { byLeader: true },
  ),
  /** The result of a try, from the node that made it: the other node was seen off, which is the proof, or not. */
  "fence.report": command({
    nodeId: text,
    attempt: wholeNumber,
    try: wholeNumber,
    executorId: text,
    outcome: either(object({ off: oneOf(true), device: text }), object({ off: oneOf(false), reason: text })),
  }),
  /** The leader ends an attempt without success. */
  "fence.end": command({ nodeId: text, attempt: wholeNumber, state: oneOf("failed", "cancelled"), why: text }, { byLeader: true }),
};
