/** The cluster storage in a lab. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import type { LabNode } from "../../../scripts/lab/lab.ts";
import { type Cluster, clusterForTest, type Test } from "./e2e.ts";

/** Far above what it takes on a quiet machine. */
const INIT_TIMEOUT_MS = 150_000;

export interface StorageClusterOptions {
  nodes?: number;
  /** Storage traffic gets a network of its own; see `Lab.setStorageLink`. */
  storageNetwork?: boolean;
  fileSize?: string;
}

/** Like `clusterForTest`, after `roost storage init`. A failed test prints Ceph's logs. */
export async function storageClusterForTest(t: Test, theme: string, options: StorageClusterOptions = {}): Promise<Cluster> {
  const cluster = await clusterForTest(t, theme, options.nodes ?? 3);
  t.teardown(async () => void (t.passing() || t.comment(readCephLogs(cluster))));
  await initStorage(cluster, options);
  return cluster;
}

/** Returns the progress that the command printed. */
export async function initStorage(
  cluster: Cluster,
  { storageNetwork = false, fileSize = "4GiB" }: StorageClusterOptions = {},
): Promise<string> {
  const network = storageNetwork ? ["--network", await cluster.lab.addStorageNetwork()] : [];
  const words = ["storage", "init", "--file-size", fileSize, ...network, "--timeout", `${INIT_TIMEOUT_MS}ms`];
  const { code, stdout, stderr } = await cluster.roost(words, { timeoutMs: INIT_TIMEOUT_MS + 10_000 });
  if (code !== 0) throw new Error(`roost storage init: exit code ${code}\n${stdout}${stderr}`);
  return stdout + stderr;
}

/** The directory of the node's Ceph daemons. */
export function getCephDir(node: LabNode): string {
  return join(node.dataDir, "ceph", readdirSync(join(node.dataDir, "ceph"))[0]!);
}

/** Runs `ceph WORDS` as the administrator, on a node that has a monitor. */
export async function runCeph(node: LabNode, ...words: string[]): Promise<string> {
  return await node.must(["ceph", "--conf", join(getCephDir(node), "ceph.conf"), ...words], { timeoutMs: 30_000 });
}

export function readCephLogs({ lab }: Cluster, lines = 15): string {
  const paths = lab.nodes.flatMap(({ dataDir }) => {
    const names = readdirSync(dataDir).includes("log") ? readdirSync(join(dataDir, "log")) : [];
    return names.filter((name) => name.startsWith("roost-ceph-")).map((name) => join(dataDir, "log", name));
  });
  return paths.map((path) => `==== ${path}\n${readFileSync(path, "utf8").split("\n").slice(-lines).join("\n")}`).join("\n");
}
