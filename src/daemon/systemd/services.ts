/** Chooses how this node runs the daemons that outlive its agent. */
import { join } from "node:path";
import type { Clock } from "../../base/clock.ts";
import { createProcessLauncher, type ServiceManager, Services } from "../../base/process/services.ts";
import { isService, systemdLauncher } from "./systemd.ts";

export function openServices({ data }: { data: string }, clock: Clock): ServiceManager {
  return new Services(join(data, "services"), isService({ data }) ? systemdLauncher : createProcessLauncher(join(data, "log")), clock);
}
