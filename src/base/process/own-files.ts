/** Where a plugin or a fence agent keeps its settings. Not beside the program, because every jail can read /usr. */
import { basename, join } from "node:path";
import { resolveEtcPath } from "../etc-path.ts";

/** `settings` is read-only and the program's HOME, so that it cannot change its own code. It may write to `state`. Both are optional. */
export function locateOwnFiles(program: string): { settings: string; state: string } {
  const settings = resolveEtcPath(process.env, "programs", basename(program));
  return { settings, state: join(settings, "state") };
}
