/** This node's keeper: a separate process that enforces claim deadlines by stopping VMs, whatever happens to the agent. */
import { KeeperClient } from "../../agent/keeper/client.ts";
import { parseGuardian } from "../../agent/keeper/guardian.ts";
import {
  type ServiceRunner,
  type SpawnOptions,
  ensureKeeper,
  getBuild,
  getKeeperLimits,
  startSuccessor,
} from "../../agent/keeper/process.ts";
import type { KeeperProcesses } from "../../agent/keeper/replacement.ts";
import { asRoostError, invalid } from "../../base/errors.ts";
import { getKeeperStallLimitMs } from "../../model/ha/timing.ts";
import type { View } from "../../model/view.ts";
import { resolveGuardian } from "../host/preflight.ts";
import { selfCommand } from "../../base/process/self.ts";
import { startKeeperUnit, isService } from "../systemd/systemd.ts";
import { KEEPER_UNIT, nameSuccessorUnit } from "../systemd/units.ts";
import type { PartContext } from "./context.ts";
import { checkKeeper } from "./health-checks.ts";

export interface KeeperPart {
  client: KeeperClient;
  /** The configured guardian, which is not necessarily active. */
  guardian: string;
  /** Starts or replaces the process, and resolves when it responds. */
  ensure(): Promise<void>;
  processes: KeeperProcesses;
}

/** @param view at first, the state as the previous agent left it */
export async function startKeeper(
  { config, identity, stopping, components, clock, log }: PartContext,
  view: () => View,
): Promise<KeeperPart> {
  const limits = () => getKeeperLimits(getKeeperStallLimitMs(view(), identity.nodeId));
  const guardian = resolveGuardian(config);
  if (parseGuardian(guardian) === null) throw invalid("--guardian", `unknown guardian ${guardian}`);
  const client = new KeeperClient({ dataDir: config.data, limitMs: () => limits().requestMs });
  const buildCommand = ({ cluster }: View): [string, ...string[]] => [
    ...selfCommand(),
    "keeper",
    "--data",
    config.data,
    "--guardian",
    guardian,
    // A new cluster uses the keeper's default.
    ...(cluster === null ? [] : ["--claim", String(cluster.settings["ha.claimMs"])]),
  ];
  const { ROOST_LOG_FORMAT: format } = process.env;
  const buildOptions = (unit: string): SpawnOptions => {
    const asService: ServiceRunner = (words, env) =>
      startKeeperUnit(unit, words, format === undefined ? env : { ...env, ROOST_LOG_FORMAT: format });
    return { dataDir: config.data, command: buildCommand(view()), ...(isService(config) && { asService }), ...limits(), log };
  };
  const start = () => ensureKeeper(buildOptions(KEEPER_UNIT));
  const processes: KeeperProcesses = {
    build: getBuild(),
    startSuccessor: ({ pid }, signal) => startSuccessor(buildOptions(nameSuccessorUnit(clock.wallMs())), pid, signal),
    runExclusive: (run) => client.runExclusive(run),
  };
  const ensure = async (): Promise<void> => {
    if ((await start()) === "started") log.warn("started a new keeper, because the last one had exited or was not responding");
  };
  await start();
  components.add("keeper", () => checkKeeper(client));
  stopping.onStop(async () => {
    // The keeper stays as long as HA VMs run here. An unresponsive one must not block the agent's exit.
    await client.shutdown().catch((thrown: unknown) => log.warn("keeper is not responding", { reason: asRoostError(thrown).message }));
    client.close();
  });
  return { client, guardian, ensure, processes };
}
