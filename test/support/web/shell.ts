/** Lines for a shell, as the web page shows them, run by the real command line against a cluster in memory. */
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import type tap from "tap";
import { startApi } from "../../../src/api/server.ts";
import type { TestCluster } from "../api/cluster.ts";
import { cliHost, type CliResult } from "../api/cli.ts";

/** A real shell splits the line, so its quoting is tested, too. */
const ROOST = String.raw`roost() { printf '%s\0' "$@"; cat; }`;

/** Returns a function that runs one line with one `roost` command, and says yes to its questions. `input` is for a line that has none of its own. */
export async function createShell(
  t: Pick<typeof tap, "teardown">,
  cluster: TestCluster,
): Promise<(line: string, input?: string) => Promise<CliResult>> {
  const host = await cliHost();
  const socketPath = join(host.folder, "other.sock");
  const api = await startApi(cluster.server, { socketPath, tls: null });
  t.teardown(async () => {
    await api.close(0);
    await host.close();
  });
  return (line, input = "") => {
    const words = execFileSync("sh", ["-c", `${ROOST}\n${line}`], { input: "", encoding: "utf8" }).split("\0");
    const own = words.pop();
    return host.run(words, {
      env: { ROOST_SOCKET: socketPath },
      newId: () => "",
      nowMs: Date.now,
      readStdin: async () => own || input,
      ask: async () => "y",
    });
  };
}
