/** Another roost cluster in memory, behind its real TLS API, with a token for an admin and one for the tenant `east`. */
import { X509Certificate } from "node:crypto";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type tap from "tap";
import { startApi } from "../../src/api/server.ts";
import { createClient } from "../../src/base/rpc/client.ts";
import type { CloudSpec } from "../../src/model/cloud/cloud.ts";
import { create, createApiToken, LIMITS } from "../support/api/users.ts";
import { autoCluster } from "../support/cluster/live-cluster.ts";

/** Its one node has 1792 MiB for VMs. Call `cluster.settle` to let it finish what it was asked to do. */
export async function startOtherCluster(t: Pick<typeof tap, "teardown">) {
  const cluster = await autoCluster(1, 2_048);
  const folder = await mkdtemp(join(tmpdir(), "roost-other-"));
  const socketPath = join(folder, "s");
  const identity = await cluster.identity({ kind: "node", nodeId: cluster.nodeIds[0]! });
  const api = await startApi(cluster.server, { socketPath, tls: { listen: ["127.0.0.1:0"], identity } });
  const root = createClient({ endpoints: [socketPath] });
  t.teardown(async () => {
    root.close();
    await api.close(0);
    await rm(folder, { recursive: true });
  });
  await root.call("ResourceService", "CreateVdc", { name: "east" }, LIMITS);
  await create(root, "admin", "admin");
  await create(root, "east", "", { east: "operator" });
  const cloud: CloudSpec = {
    id: "cloud-1",
    name: "west",
    driver: "roost",
    endpoint: `127.0.0.1:${api.port}`,
    region: "",
    accessKeyId: "",
    caFingerprint: new X509Certificate(cluster.ca.certificatePem).fingerprint256.replaceAll(":", "").toLowerCase(),
    secret: await createApiToken(root, { user: "admin" }),
    images: {},
    instanceTypes: [],
    maxVms: 10,
    vdcs: ["default"],
  };
  return { cluster, api, root, cloud, tenantToken: await createApiToken(root, { user: "east" }) };
}
