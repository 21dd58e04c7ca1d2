/** The steps of docs/how-to/recovery.md#storage-recovery, for a lab of three nodes in which a guest keeps writing. */
import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import type { Test } from "tap";
import { nodeDirsEnv } from "../../../scripts/lab/agent.ts";
import { roostOn, waitForAgent } from "../../../scripts/lab/cluster.ts";
import { type LabNode, waitFor } from "../../../scripts/lab/lab.ts";
import { AbortWaitError } from "../../../scripts/lab/wait.ts";
import type { GetStorageResponse__Output, Storage__Output } from "../../../src/gen/roost/v1/cluster_storage.ts";
import { getCephDir } from "./cluster-storage.ts";
import type { Cluster } from "./e2e.ts";
import { LabStorage } from "./lab-storage.ts";
import { startWriter } from "./storage-writer.ts";

export const STEP_MS = 150_000;

export const isUp = ({ state }: { state: string }): boolean => state === "up" || state === "slow";

/** Runs `roost storage init` with one block device for each node. */
export async function initOnDevices(cluster: Cluster, devices: readonly string[], options: readonly string[] = []): Promise<void> {
  const disks = cluster.lab.nodes.flatMap(({ name }, index) => ["--disk", `${name}:${devices[index]}`]);
  const init = ["storage", "init", ...disks, ...options, "--yes", "--timeout", `${STEP_MS}ms`];
  // Unlike real hosts, lab nodes share a kernel. So a disk is in use for one node at the instant at which another inspects it.
  await waitFor(
    "the disks to be free",
    async () => {
      const { code, stdout, stderr } = await cluster.roost(init, { timeoutMs: STEP_MS });
      if (code !== 0 && !stderr.includes("it is in use"))
        throw new AbortWaitError(`roost storage init: exit code ${code}\n${stderr}${stdout}`);
      return code === 0;
    },
    STEP_MS,
  );
}

/** Until it reboots. */
export async function hideOtherDisks(node: LabNode, devices: readonly string[]): Promise<void> {
  for (const device of devices.toSpliced(node.place.index - 1, 1)) await node.must(`mount --bind /dev/null ${device}`);
}

/** After each `step`, all daemons must come up, and Ceph must have what the guest has written. */
export async function startDrill(t: Test, cluster: Cluster) {
  await cluster.sampler.stop();
  const n1 = cluster.lab.node(1);
  const storage = new LabStorage(cluster.lab);
  const writer = await startWriter(cluster, "writer", cluster.lab.node(3));
  const roost = (line: string, node = n1): Promise<string> => roostOn(node, line.split(" "), STEP_MS);
  const step = (name: string, body: (t: Test) => Promise<void>): Promise<unknown> =>
    t.test(name, { skip: t.passing() ? false : "an earlier step has failed", timeout: 4 * STEP_MS }, async (t) => {
      await body(t);
      await until("all monitors and disks", ({ monitors, disks }) => monitors.length === 3 && [...monitors, ...disks].every(isUp));
      await writer.waitForWrites(STEP_MS);
      await storage.waitForClean();
      await writer.compare(t);
    });
  const until = (what: string, holds: (storage: Storage__Output) => boolean): Promise<Storage__Output> =>
    waitFor(
      what,
      async (saw) => {
        // It exits with an error while the storage is unhealthy.
        const { stdout } = await cluster.roostOn(n1, ["storage", "show", "-o", "json"]);
        const now = stdout === "" ? null : (JSON.parse(stdout) as GetStorageResponse__Output).storage;
        saw(now && { ...now, tasks: now.tasks.map(({ action, waits }) => [action, waits[0]?.text]) });
        return now !== null && holds(now) ? now : null;
      },
      STEP_MS,
      { everyMs: 1_000 },
    );
  const untilHint = (text: string): Promise<unknown> => until(`the hint "${text}"`, (now) => JSON.stringify(now).includes(text));
  const recover = `storage recover --yes --wait --timeout ${STEP_MS - 10_000}ms`;

  /** Until the nodes have reported enough about their monitors for a rebuild. Resolves to the plan. */
  const untilPlan = (options = ""): Promise<string> =>
    waitFor(
      "a plan that rebuilds the monitors",
      async (saw) => {
        const { stdout, stderr } = await cluster.roostOn(n1, `storage recover --dry-run ${options}`.trim().split(" "));
        saw(stdout + stderr);
        return stdout.includes("rebuild the monitors") ? stdout : null;
      },
      STEP_MS,
      { everyMs: 1_000 },
    );

  /** Cuts the power, and boots without the agent. */
  const halt = async (node: LabNode): Promise<void> => {
    await node.kill("all");
    await node.setAgent(null);
    await node.powerOn();
  };
  const start = async (...hosts: LabNode[]): Promise<void> => {
    for (const node of hosts) await node.startAgent();
    await Promise.all(hosts.map(waitForAgent));
  };
  /** The files that stand for its other disks can stay. */
  const reinstall = (node: LabNode, { keepsOsds }: { keepsOsds: boolean }): void => {
    const cephDir = getCephDir(node);
    const list = (dir: string): string[] => readdirSync(dir).map((name) => join(dir, name));
    const kept = (path: string): boolean => keepsOsds && (cephDir.startsWith(path) || path.endsWith(".img"));
    for (const path of [...list(cephDir), ...list(node.dataDir), nodeDirsEnv(node).ROOST_ETC])
      if (!kept(path)) rmSync(path, { recursive: true, force: true });
  };
  const joinAnew = async (node: LabNode): Promise<void> => {
    await node.startAgent({ kind: "join", token: (await roost("token create --voter")).trim().split("\n").at(-1)!, witness: false });
    await waitForAgent(node);
    await node.agentHasJoined();
  };
  /** Accepts the loss of the missing hosts' disks. */
  const recoverWithLoss = async (): Promise<void> => {
    const { stderr } = await cluster.roostOn(n1, recover.split(" "));
    const [flag] = /--accept-loss \w+/.exec(stderr) ?? [];
    if (flag === undefined) throw new Error(`expected a loss to accept: ${stderr}`);
    await roost(`${recover} ${flag}`);
  };
  return { storage, writer, roost, step, until, untilHint, untilPlan, recover, recoverWithLoss, halt, start, reinstall, joinAnew };
}
