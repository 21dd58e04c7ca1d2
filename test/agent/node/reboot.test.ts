/** Which files a host agrees to run in a rolling reboot. Nothing is run here. */
import { chmod, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { inspectHooks } from "../../../src/agent/node/reboot.ts";

t.test("hooks must be executable, and writable only by their owner", async (t) => {
  const hooksDir = t.testdir();
  const inspect = (isService = true) => inspectHooks({ hooksDir, dataDir: hooksDir, isService });
  await chmod(hooksDir, 0o755);
  t.strictSame(await inspect(), {});
  t.match(await inspect(false), { rebootProblem: /not a systemd service/ }, "only the host's service may call systemd");
  const hook = join(hooksDir, "update");
  await writeFile(hook, "");
  await chmod(hook, 0o644);
  t.match(await inspect(), { rebootProblem: /not an executable file/ });
  await chmod(hook, 0o775);
  t.match(await inspect(), { rebootProblem: /it is writable by other users/ });
  await chmod(hook, 0o755);
  t.strictSame(await inspect(), { hasUpdateHook: true });
  await chmod(hooksDir, 0o777);
  t.match(await inspect(), { rebootProblem: /its directory is writable/ });
});
