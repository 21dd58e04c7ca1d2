/**
 * The contract for talking to the agents inside guests. A guest may answer anything, or nothing. So each call ends within seconds, and never
 * delays another operation of the hypervisor. The caller makes one call at a time for each domain.
 */
import { RoostError } from "../base/errors.ts";
import type { GuestAddress } from "../model/vm/guest-agent.ts";

/** The same as the driver's `DomainRef`. */
interface Ref {
  vmId: string;
  generation: number;
}

/** All calls throw GuestAgentError if the guest is the reason. */
export interface GuestAgents {
  /** Not checked. */
  addresses(ref: Ref): Promise<GuestAddress[]>;
  /** To the time of this node. */
  setClock(ref: Ref): Promise<void>;
  setPassword(ref: Ref, user: string, password: string): Promise<void>;
  changeKeys(ref: Ref, user: string, change: { keys: string[]; remove: boolean }): Promise<void>;
  /** The guest writes out its file systems, and holds back all further writes. */
  quiesce(ref: Ref): Promise<void>;
  /** False: nothing was quiesced. */
  unquiesce(ref: Ref): Promise<boolean>;
}

const FAILURES = {
  absent: [
    "the guest agent is not running in the VM",
    "wait for the VM to boot, or install qemu-guest-agent in it (see `roost docs guests`)",
  ],
  silent: ["the guest agent is not responding", "check the guest with `roost vm console`; the request may still take effect"],
  refused: ["the guest agent rejected the request", undefined],
} as const;

export class GuestAgentError extends RoostError {
  /** Only with `absent` it is certain that nothing has reached the guest. */
  readonly trouble: keyof typeof FAILURES;

  constructor(trouble: keyof typeof FAILURES, detail = "") {
    const [reason, hint] = FAILURES[trouble];
    super({ kind: "precondition", reason: detail === "" ? reason : `${reason}: ${detail}` }, hint);
    this.trouble = trouble;
  }
}
