/** Commands for nodes: joining, reports, failure, fencing, drains and removal. */
import { either, flag, type Infer, list, nullable, number, object, oneOf, optional, record, text, wholeNumber } from "../../base/schema.ts";
import { fenceDeviceSchema } from "../../model/ha/fencing.ts";
import { expiryProofSchema, operatorProofSchema } from "../../model/ha/proof.ts";
import { drainBlockSchema, nodeInfoSchema } from "../../model/node/node.ts";
import { command } from "../define-command.ts";

/** What a node reports about itself when it joins. */
export const joiningNodeSchema = object({
  id: text,
  name: text,
  zone: text,
  labels: record(text),
  apiAddress: text,
  peerAddress: text,
  /** The level that its program can apply; absent: 1. */
  level: optional(wholeNumber),
  /** It votes and runs no VMs. */
  witness: optional(flag),
});
export type JoiningNode = Infer<typeof joiningNodeSchema>;

/**
 * The run that had reported last when this report was made, as the state of the reporting node had it; null: none had. With it the cluster can tell
 * whether an unknown run comes next, or is over without having been heard in time.
 */
export const afterRun = nullable(text);
export type AfterRun = Infer<typeof afterRun>;

export const NODE_COMMANDS = {
  /** Uses the token once, and makes the node `joining`. The answer is its peer id. */
  "node.join": command({ tokenId: text, secretHash: text, node: joiningNodeSchema }),
  /** The node serves with its certificate. From now on it may become a Raft peer. */
  "node.join-confirm": command({ nodeId: text }),
  /** Undoes a join that was not confirmed in time: deletes the row, and the token can be used once more. */
  "node.join-abort": command({ nodeId: text }, { byLeader: true }),
  /** The agent has ended everything of older generations, and the node may run VMs. */
  "node.hello": command({
    nodeId: text,
    /** This run of the agent: an id of its own for each start of the process. */
    run: optional(text),
    afterRun: optional(afterRun),
    info: nodeInfoSchema,
    /** `parkRevision` of the row that the agent saw when it gave up its park. */
    parkRevision: wholeNumber,
    /** For a node that was left out: how long its keeper may still use what earlier leaders have granted, at most; ms. */
    heldMs: optional(number),
    apiAddress: text,
    peerAddress: text,
  }),
  "node.info": command({ nodeId: text, info: nodeInfoSchema }),
  /** A node that was away past the end of its certificate shows a new join token. */
  "node.readmit": command({ nodeId: text, tokenId: text, secretHash: text }),
  /** The leader misses heartbeats. The node is shown as unreachable, and keeps its rights. */
  "node.suspect": command(
    {
      nodeId: text,
      silentMs: number,
      /** Time until its claims are certainly over, if it stays silent. Absent: they do not end with time. Only for display. */
      claimsEndInMs: optional(number),
    },
    { byLeader: true },
  ),
  "node.alive": command({ nodeId: text }, { byLeader: true }),
  /** Ends those claims of a node that have a deadline. Refused unless it is applied in the term in which it was proposed. */
  "node.expire": command(
    {
      nodeId: text,
      proof: expiryProofSchema,
      lastHeartbeatMs: number,
      /** This leader has never heard the node. `lastHeartbeatMs` is when the leader before was last heard. */
      leaderChanged: flag,
      suspectMs: number,
      /** The node's last park that the leader knew. It is refused if there is a newer one, because the leader did not wait for that. */
      parkRevision: optional(wholeNumber),
    },
    { byLeader: true },
  ),
  /** The agent will restart. The node does not expire for this long. */
  "node.park": command({ nodeId: text, durationMs: number }),
  /** The VMs of the node shall leave. A repeated command changes the options. */
  "node.drain": command({ nodeId: text, limitMs: number, allowRestart: flag, parallel: wholeNumber }),
  /** The node is as it was before. VMs that have not moved yet stay. */
  "node.undrain": command({ nodeId: text, why: text }),
  /** How far the leader has come with a drain. */
  "node.drain-report": command({ nodeId: text, done: flag, blocked: list(drainBlockSchema), restarting: list(text) }, { byLeader: true }),
  "node.enable": command({ nodeId: text, enabled: flag }),
  /** An operator has made sure that the node is off. The proof of a power device comes with `fence.report`. */
  "node.fence": command({ nodeId: text, proof: operatorProofSchema }),
  /** The node shall be removed for good. Refused while something on it is still needed. */
  "node.remove": command({
    nodeId: text,
    /** The node does not answer, and never will again. */
    dead: flag,
    /** Only with `dead`: an operator says that the machine is off, which ends its claims. */
    proof: nullable(operatorProofSchema),
  }),
  /** Raft has let it go. */
  "node.removed": command({ nodeId: text }, { byLeader: true }),
  /** What an operator may change of a node while it works. */
  "node.edit": command({
    nodeId: text,
    /** null takes a label away. */
    labels: record(nullable(text)),
    /** null leaves it as it is. */
    zone: nullable(text),
    partition: nullable(text),
    /** Whether the node may become a voter; absent leaves it unchanged. Since level 5. */
    voter: optional(flag),
  }),
  /** The node has a new address from now on. It says so itself, because it must listen there. */
  "node.readdress": command({
    nodeId: text,
    apiAddress: text,
    peerAddress: text,
    /** Who asked the node to move. */
    by: text,
  }),
};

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
