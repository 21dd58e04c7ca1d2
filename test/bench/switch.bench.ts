/**
 * How long three real agents refuse changes while they switch to a new feature level, compared with stopping and starting all of them:
 * `switch [NODES] [VMS]`, 100 and 4,000 by default. The added nodes have no agents. The test migration rewrites every VM.
 */
// @smoke 5 20
import "../support/real/private-network.ts";
import { copyFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { BINARY } from "../../scripts/lab/binary.ts";
import { createClient } from "../../src/base/rpc/client.ts";
import { findRunningAgent } from "../../src/daemon/startup/pid-file.ts";
import { socketPath } from "../../src/model/node/config.ts";
import { type Host, Hosts } from "../support/real/loopback-hosts.ts";
import { buildNextVersion } from "../support/real/other-builds.ts";
import { enlarge } from "./scale/state.ts";

const [nodes = "100", vms = "4000"] = process.argv.slice(2);

const hosts = await Hosts.create();
try {
  const next = await buildNextVersion(join(hosts.root, "next"));
  const all = await formLargeCluster();
  const [n1] = all as [Host];
  const restartMs = await measureOutage(n1, async () => {
    await Promise.all(all.map((host) => call(host, "StopAgent")));
    await Promise.all(
      all.map(async (host) => {
        while ((await findRunningAgent(host.data)) !== null) await sleep(50);
        await host.up();
      }),
    );
  });
  await waitForVoters(n1);
  for (const host of all) await host.must("upgrade", next);
  const switchMs = await measureOutage(n1, () => n1.must("upgrade", "--all"));
  console.log(`changes refused: ${switchMs} ms in the switch, ${restartMs} ms in a restart; ratio ${(switchMs / restartMs).toFixed(2)}`);
} finally {
  await hosts.close();
}

async function addHost(name: string): Promise<Host> {
  await copyFile(BINARY, join(hosts.root, `roost-${name}`));
  return await hosts.add(name, [join(hosts.root, `roost-${name}`)]);
}

async function formLargeCluster(): Promise<Host[]> {
  const [key, small, large] = ["key", "small", "large"].map((name) => join(hosts.root, name)) as [string, string, string];
  const first = await addHost("n0");
  await first.up();
  await writeFile(key, await first.must("cluster", "recovery-key", "create", "--yes"), { mode: 0o600 });
  await first.must("settings", "set", "bench.enabled", "true");
  await first.must("state", "backup", small);
  await first.kill();
  await enlarge(small, large, { nodes: Number(nodes), vms: Number(vms), rows: 2 * Number(vms) });
  const all = [await addHost("n1"), await addHost("n2"), await addHost("n3")] as [Host, Host, Host];
  const [n1, ...others] = all;
  await n1.must("state", "restore", large, "--recovery-key-file", key, ...n1.place, "--yes");
  await n1.up();
  for (const host of others) {
    await host.join(n1);
    await n1.must("node", "set", host.name, "--voter");
  }
  await waitForVoters(n1);
  return all;
}

async function waitForVoters(host: Host): Promise<void> {
  await host.until(
    "with three voters",
    async () => (await host.must("node", "list")).match(/ready +(leader|voter)/g)?.length === 3,
    180_000,
  );
}

async function call(host: Host, method: "StopAgent" | "SetNode"): Promise<void> {
  using client = createClient({ endpoints: [socketPath(host.data)] });
  await client.call("NodeService", method, { node: host.name, setLabels: { at: String(Date.now()) } }, { timeoutMs: 5_000 });
}

/** The longest time between two changes that the host has accepted. */
async function measureOutage(host: Host, disrupt: () => Promise<unknown>): Promise<number> {
  let isOver = false;
  const disrupting = disrupt().finally(() => (isOver = true));
  let longestMs = 0;
  for (let lastMs = performance.now(), isLast = false; !isLast; await sleep(200)) {
    const wasOver = isOver;
    if (
      !(await call(host, "SetNode").then(
        () => true,
        () => false,
      ))
    )
      continue;
    longestMs = Math.max(longestMs, performance.now() - lastMs);
    lastMs = performance.now();
    isLast = wasOver;
  }
  await disrupting;
  return Math.round(longestMs);
}
