/** Where the host's owner keeps roost's files. */
import { join } from "node:path";

/** `ROOST_ETC` names another directory than /etc/roost, for users who cannot write there. */
export function resolveEtcPath(env: Readonly<Record<string, string | undefined>>, ...names: string[]): string {
  return join(env["ROOST_ETC"] ?? "/etc/roost", ...names);
}
