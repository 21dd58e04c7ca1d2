/**
 * An agent that cannot stage a release also stops without waiting for the others to park. A voter that is a second late then has no quorum to park
 * with, and its VMs would be frozen. Longer claims carry them until the others are back.
 */
import { sleep } from "../../../../base/async/timeout.ts";
import { asRoostError } from "../../../../base/errors.ts";
import { ignore } from "../../../../base/failures.ts";
import { formatDurationExact } from "../../../../base/units.ts";
import { FIRST_STAGING_LEVEL } from "../../../../model/upgrade/release.ts";
import { printWarnings } from "../../../io.ts";
import type { ClusterUpgrade } from "./targets.ts";

const KEY = "ha.claimMs";
const LONG_CLAIM_MS = 30_000;
/** The settings allow no longer claim. */
const MAX_CLAIM_IN_MARGINS = 100;
const RESTORE_TIMEOUT_MS = 30_000;

/** Disposing of the result restores the setting. */
export async function extendClaims({ session: { io, call }, lasting }: ClusterUpgrade): Promise<AsyncDisposable | null> {
  const { level, voters } = await call("ClusterService", "GetCluster", {});
  if (level >= FIRST_STAGING_LEVEL || voters === 1) return null;
  const { settings } = await call("ClusterService", "ListSettings", {});
  const readMs = (key: string): number => Number(settings.find((setting) => setting.key === key)?.value);
  const claimMs = Math.min(LONG_CLAIM_MS, MAX_CLAIM_IN_MARGINS * readMs("ha.marginMs"));
  if (claimMs <= readMs(KEY)) return null;
  const value = formatDurationExact(readMs(KEY));
  const restoreHint = `\`roost settings set ${KEY} ${value}\``;
  const isRaised = await call("ClusterService", "SetSetting", { key: KEY, value: formatDurationExact(claimMs) }).catch(
    ignore("unsupported"),
  );
  if (isRaised === undefined) return null;
  io.err(`Raised ${KEY} for the switch. If this command is killed, restore it with ${restoreHint}.\n`);
  await sleep(2 * readMs("ha.heartbeatMs"));
  return {
    async [Symbol.asyncDispose]() {
      await lasting
        .call("ClusterService", "SetSetting", { key: KEY, value }, { timeoutMs: RESTORE_TIMEOUT_MS })
        .catch((thrown: unknown) => printWarnings(io, [`cannot restore ${KEY} (${asRoostError(thrown).message}); run ${restoreHint}`]));
    },
  };
}
