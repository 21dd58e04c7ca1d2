/** Lines for a shell, as the web page shows them, run by the real command line against a cluster in memory. */
import { execFileSync } from "node:child_process";
import { join } from "node:path";
import type tap from "tap";
import { startApi } from "../../../src/api/server.ts";
import type { TestCluster } from "../api/cluster.ts";
import { cliHost, type CliResult } from "../api/cli.ts";
import type { AutoCluster } from "../cluster/live-cluster.ts";

/** A real shell splits the line, so its quoting is tested, too. */
const ROOST = String.raw`roost() { printf '%s\0' "$@"; cat; }`;

export type Shell = (line: string, input?: string) => Promise<CliResult>;

/** Returns a function that runs one line with one `roost` command, and says yes to its questions. `input` is for a line that has none of its own. */
export async function createShell(t: Pick<typeof tap, "teardown">, cluster: TestCluster): Promise<Shell> {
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

/** Returns a function that runs lines in order and lets the cluster settle after each. It throws if one fails. */
export function createMust(shell: Shell, cluster: AutoCluster): (...lines: string[]) => Promise<void> {
  return async (...lines) => {
    for (const line of lines) {
      const { code, err } = await shell(line);
      if (code !== 0) throw new Error(`${line}: ${err}`);
      await cluster.settle();
    }
  };
}
