/** Loads a checkpoint's rows into a new state, throttled so as not to overload the host. */
import { type Clock, delay } from "../../base/clock.ts";
import { BandwidthLimiter } from "../../base/async/transfer-rate.ts";
import { getSettings } from "../../model/placement/constraints.ts";
import { decodeCheckpointRows } from "../../state/codec.ts";
import { requireSupportedLevel } from "../../state/migrations/migrations.ts";
import type { RowChange, State } from "../../state/state.ts";

/**
 * Writes each chunk's rows into `state`, then yields them, so that the caller writes them to disk.
 * @throws RoostError `damaged`, or `unsupported` for a state of a newer roost.
 */
export async function* loadCheckpointRows(chunks: AsyncIterator<Uint8Array>, state: State, clock: Clock): AsyncGenerator<RowChange[]> {
  const pace = new BandwidthLimiter(clock);
  let beganMs = clock.monotonicMs();
  for (let chunk = await chunks.next(); chunk.done !== true; chunk = await chunks.next()) {
    const rows = decodeCheckpointRows(chunk.value);
    for (const row of rows) state.write(row);
    // The cluster's row, which has this setting, is in the first chunk.
    const paceMs = pace.waitMs(chunk.value.length, getSettings(state)["raft.checkpointMbps"]);
    // Work for half of the time at most: VMs and other programs on the host need the cores as well. Where they are busy, each slice takes
    // longer, and so does the pause after it.
    const waitMs = Math.max(paceMs, clock.monotonicMs() - beganMs);
    if (waitMs > 0) await delay(clock, waitMs);
    beganMs = clock.monotonicMs();
    yield rows;
  }
  requireSupportedLevel(state.cluster, "a checkpoint");
}
