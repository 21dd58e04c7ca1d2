/** Gives a daemon more files after it has started. */
import { canJail, SHARE_SCRIPT } from "./jail.ts";
import { PRIVILEGES } from "./privileges.ts";
import { runProgram } from "./run.ts";

const SCRIPT = `${SHARE_SCRIPT}
sub inode { join(":", (stat shift)[0, 1]) }
inode("$ROOT$ARGV[0]") eq inode($ARGV[0]) or attach(@{ detach(write => $ARGV[0]) });`;

/** Adds a directory to the jail of a running program, like one in `JailFiles.write`. Idempotent. */
export async function shareWithJail(pid: number, directory: string): Promise<void> {
  if (!canJail()) return;
  await runProgram("nsenter", [`--target=${pid}`, "--mount", "perl", "-e", SCRIPT, directory], {
    privileges: PRIVILEGES.mount,
    what: `sharing ${directory}`,
    timeoutMs: 10_000,
  });
}
