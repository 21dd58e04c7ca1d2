/** The commands of all resource kinds. */
import { kindCommand, type ResourceKind } from "../../model/resource.ts";
import { RESOURCE_KINDS } from "../../model/resources.ts";
import type { RoostCommand } from "../command.ts";
import type { Io } from "../io.ts";

type AddVerbs = (group: RoostCommand, io: Io, kind: ResourceKind) => void;

/** Verbs of resource kinds beyond the standard ones. */
const EXTRA_VERBS: Readonly<Record<string, () => Promise<AddVerbs>>> = {
  "backup-schedule": async () => (await import("./schedule.ts")).addScheduleVerbs,
  "backup-store": async () => (await import("./backup/backup.ts")).addBackupStoreVerbs,
  cloud: async () => (await import("./cloud/cloud.ts")).addCloudVerbs,
  firewall: async () => (await import("./network/firewall.ts")).addFirewallVerbs,
  "floating-ip": async () => (await import("./network/network.ts")).addFloatingIpVerbs,
  network: async () => (await import("./network/network.ts")).addNetworkVerbs,
  policy: async () => (await import("./placement/policy.ts")).addPolicyVerbs,
  pool: async () => (await import("./pool/pool.ts")).addPoolVerbs,
  receiver: async () => (await import("./cluster/alert.ts")).addReceiverVerbs,
  schedule: async () => (await import("./schedule.ts")).addScheduleVerbs,
  subscription: async () => (await import("./cluster/events.ts")).addSubscriptionVerbs,
};

/** @param needs whether a top-level command is wanted */
export async function addKindCommands(program: RoostCommand, io: Io, needs: (name: string) => boolean): Promise<void> {
  for (const kind of RESOURCE_KINDS.filter((one) => needs(kindCommand(one).split(" ")[0]!))) {
    const group = (await import("../resource.ts")).addResourceCommands(program, io, kind);
    (await EXTRA_VERBS[kind.name]?.())?.(group, io, kind);
  }
}
