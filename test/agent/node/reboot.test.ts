/** Whether a host's update hook is running, with the real lock. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import t from "tap";
import { isUpdateHookRunning } from "../../../src/agent/node/reboot.ts";

t.test("a hook is running for as long as its log is locked", async (t) => {
  const dataDir = t.testdir();
  t.equal(await isUpdateHookRunning(dataDir), false);
  const hook = spawn("flock", ["--close", join(dataDir, "update-hook.log"), "sh", "-c", "echo; read line"]);
  await once(hook.stdout, "data");
  t.equal(await isUpdateHookRunning(dataDir), true);
  hook.stdin.end();
  await once(hook, "exit");
  t.equal(await isUpdateHookRunning(dataDir), false);
});
