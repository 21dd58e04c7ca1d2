/** One run of a VM on one node, from that node's own records. */

export interface NodeRun {
  vmId: string;
  generation: number;
  /** The guest executed nothing before `fromMs`, and nothing after `toMs`, which is null while it runs. Wall clock of the node, ms since 1970. */
  fromMs: number;
  toMs: number | null;
  /** False: the VM was found running, and began some time before `fromMs`. */
  sawBegin: boolean;
  /** The VM certainly ran between these times. They are equal if it was seen once or never. */
  sureFromMs: number;
  sureToMs: number;
  /** How the run ended, for people; empty while it runs. */
  ended: string;
  /** True: the host went down, so nobody saw the end of the run. `toMs` is when the host was back. */
  hostWentDown: boolean;
  /** The target's generation if a live migration ended this run, otherwise null. The guest was paused before the handover. */
  movedTo: number | null;
  /** True: the run began with a guest that had arrived completely by a live migration. */
  arrived: boolean;
}

/** One node's records of its runs. */
export interface NodeRuns {
  runs: NodeRun[];
  /** Time of the oldest record that is kept, wall clock ms. Nothing is known of the time before. 0: nothing was ever recorded. */
  sinceMs: number;
  /** Records that could not be written. */
  lost: number;
}
