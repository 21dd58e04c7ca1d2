/**
 * Whoever imports this first goes on in a network namespace of his own. Chromium ends all its requests when any interface of its host changes
 * (ERR_NETWORK_CHANGED), and labs of other tests come and go. Where namespaces are not allowed there are no labs either.
 */
import { spawnSync } from "node:child_process";

const INSIDE = "TEST_IN_OWN_NETWORK";
const UNSHARE = "/usr/bin/unshare";
const words = ["--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"];

if (process.env[INSIDE] === undefined && spawnSync(UNSHARE, [...words, "true"]).status === 0)
  process.execve?.(UNSHARE, [UNSHARE, ...words, process.execPath, ...process.execArgv, ...process.argv.slice(1)], {
    ...process.env,
    [INSIDE]: "1",
  });
