/** An attacker who has taken over a process can rewrite its command line. Its paths must not end up in the commands that roost suggests to root. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import t from "tap";
import { findTpmState, tpmSocket } from "../../../src/hypervisor/process/tpm.ts";

t.test("swtpm does not choose the path of its state", async (t) => {
  const dir = t.testdir();
  const domain = { vmId: "0a0b0c0d-0000-4000-8000-00000000920c", generation: 1, name: "web" };
  const pidFile = join(dirname(tpmSocket(dir, domain)), "pid");
  const swtpm = spawn("sh", ["-c", "echo; read line", pidFile, "backend-uri=file:///etc/cron.d/x,mode=0600"]);
  t.teardown(() => void swtpm.kill());
  await once(swtpm.stdout, "data");
  mkdirSync(dirname(pidFile));
  writeFileSync(pidFile, String(swtpm.pid));
  t.equal(await findTpmState(dir, domain), null);
});
