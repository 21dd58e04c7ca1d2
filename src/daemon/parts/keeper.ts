/** This node's keeper: a process of its own that holds the claims' deadlines and ends VMs when they pass, whatever happens to the agent. */
import { KeeperClient } from "../../agent/keeper/client.ts";
import { parseGuardian } from "../../agent/keeper/guardian.ts";
import { type ServiceRunner, ensureKeeper } from "../../agent/keeper/process.ts";
import { asRoostError, invalid } from "../../base/errors.ts";
import type { View } from "../../model/view.ts";
import { resolveGuardian } from "../host/preflight.ts";
import { selfCommand } from "../../base/process/self.ts";
import { startUnit, isService } from "../service/systemd.ts";
import { KEEPER_UNIT } from "../service/units.ts";
import type { PartContext } from "./context.ts";
import { checkKeeper } from "./health-checks.ts";

const START_TIMEOUT_MS = 10_000;

export interface KeeperPart {
  client: KeeperClient;
  /** The guardian that it was told to use: the option, not whether it acts. */
  guardian: string;
  /** Starts or replaces the process; resolves when it answers. */
  ensure(): Promise<void>;
}

/** @param view the state as the agent before left it */
export async function startKeeper({ config, stopping, components, log }: PartContext, { cluster }: View): Promise<KeeperPart> {
  const guardian = resolveGuardian(config);
  if (parseGuardian(guardian) === null) throw invalid("--guardian", `unknown guardian ${guardian}`);
  const client = new KeeperClient({ dataDir: config.data });
  const command: [string, ...string[]] = [
    ...selfCommand(),
    "keeper",
    "--data",
    config.data,
    "--guardian",
    guardian,
    // A new cluster's is the keeper's own default.
    ...(cluster === null ? [] : ["--claim", String(cluster.settings["ha.claimMs"])]),
  ];
  const { ROOST_LOG_FORMAT: format } = process.env;
  const asService: ServiceRunner = (words, env) =>
    startUnit(KEEPER_UNIT, words, format === undefined ? env : { ...env, ROOST_LOG_FORMAT: format });
  const how = isService(config) ? { asService } : {};
  const ensure = async (): Promise<void> => {
    await ensureKeeper({ dataDir: config.data, command, ...how, timeoutMs: START_TIMEOUT_MS, log });
  };
  await ensure();
  components.add("keeper", () => checkKeeper(client));
  stopping.onStop(async () => {
    // It stays as long as VMs under HA run here. One that does not answer keeps nobody from ending.
    await client.shutdown().catch((thrown: unknown) => log.warn("keeper is not responding", { reason: asRoostError(thrown).message }));
    client.close();
  });
  return { client, guardian, ensure };
}
