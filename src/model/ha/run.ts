/** One run of a VM on one node, from that node's own records. */

export interface NodeRun {
  vmId: string;
  generation: number;
  /** The guest executed nothing before `fromMs`, and nothing after `toMs`, which is null while it runs. Wall clock of the node, ms since 1970. */
  fromMs: number;
  toMs: number | null;
  /** False if the VM was already running when it was found, so it started at some time before `fromMs`. */
  sawBegin: boolean;
  /** The VM certainly ran between these times. They are equal if it was seen once or never. */
  sureFromMs: number;
  sureToMs: number;
  /** How the run ended, for people; empty while it runs. */
  ended: string;
  /** True if the host went down, so the end was not observed. `toMs` is then when the host came back. */
  hostWentDown: boolean;
  /** The target's generation if a live migration ended this run, otherwise null. The guest was paused before the handover. */
  movedTo: number | null;
  /** True: the run began with a guest that had arrived completely by a live migration. */
  arrived: boolean;
}

/** One node's records of its runs. */
export interface NodeRuns {
  runs: NodeRun[];
  /** Wall clock time of the oldest retained record, or 0 if nothing was ever recorded. */
  sinceMs: number;
  /** Records that could not be written. */
  lost: number;
}
