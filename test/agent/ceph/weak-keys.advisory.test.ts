/** The newest Ceph has stronger keys, and calls those of a cluster from Debian 13 insecure. */
import t from "tap";
import { findCeph } from "../../../src/model/ceph/ceph.ts";
import { describeKeyWork } from "../../../src/model/ceph/keys.ts";
import { storageFindings } from "../../../src/model/health/ceph.ts";
import { startLocalCluster } from "./local-cluster.ts";
import { enterMountNamespace, installRelease, unpackCeph } from "./other-release.ts";

const skip = enterMountNamespace();

t.setTimeout(1_200_000);
t.test(
  "an upgraded cluster replaces its weak keys, as in docs/how-to/cluster-storage.md#storage-disks",
  { skip, timeout: 1_200_000 },
  async (t) => {
    const older = await unpackCeph(t, "trixie");
    const newer = await unpackCeph(t, "sid");
    installRelease(older);
    const { state, store, admin, ask, hosts, until, isClean, rebuild, loseMonitors } = await startLocalCluster(t);
    const listChecks = (): string[] => findCeph(state)!.status!.checks.flatMap(({ code }) => /^AUTH_INSECURE_(.*)/.exec(code)?.[1] ?? []);
    const set = (name: string): Promise<unknown> => admin.client()!.command({ prefix: "mon set", name, value: "aes256k" });
    await until("the storage to form", isClean, 180_000);
    for (const { kill } of hosts) await kill();
    installRelease(newer);
    admin.close();
    await until("the warnings", () => listChecks().includes("SERVICE_KEY_TYPE") && isClean(), 180_000);
    t.match(storageFindings(state, store.nowMs), { length: 1, 0: { severity: "error", do: /storage-disks/ } }, "they are one finding");
    await loseMonitors();
    await rebuild();
    t.pass("the monitors can be rebuilt with the old keys");

    await set("auth_preferred_cipher");
    await ask({ type: "ceph.rotate-keys" });
    await until("the rotation", () => describeKeyWork(state, findCeph(state)!).length === 0 && isClean(), 240_000);
    await set("auth_service_cipher");
    await set("auth_allowed_ciphers");
    await until("only the old tickets to be left", () => listChecks().every((code) => code.startsWith("ROTATING")) && isClean());
  },
);
