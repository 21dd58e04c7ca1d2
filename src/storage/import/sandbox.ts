/** Programs that parse foreign formats have no network and limited memory, and end when the agent does. */
import type { Confinement, JailFiles } from "../../base/process/jail.ts";
import { PRIVILEGES } from "../../base/process/privileges.ts";

export function sandbox(files: JailFiles): Confinement<typeof PRIVILEGES.foreignImage> {
  return { privileges: PRIVILEGES.foreignImage, files, parentDeathSignal: "KILL" };
}
