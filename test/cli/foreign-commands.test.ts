/** What people type who come from Proxmox VE or Incus, word for word. ROOST_GOLDEN=write rewrites test/golden/cli/habits.txt; read the difference first. */
import t from "tap";
import { nodeInfo } from "../support/api/cluster.ts";
import { cliHost, startFakeAgents } from "../support/api/cli.ts";
import { golden, transcript } from "../support/api/golden.ts";
import { createPool } from "../support/cluster/commands.ts";

t.test("a command in another tool's style works, or the error says what to type", async (t) => {
  const host = await cliHost(1);
  t.teardown(() => host.close());
  const { store, nodeIds, server } = host.cluster;
  const pools = [{ poolId: "p", available: true, problem: "", totalBytes: 2 ** 40, freeBytes: 2 ** 40 }];
  await store.propose(createPool({ name: "p", shared: true }), { actor: "test" });
  await store.propose({ type: "node.info", nodeId: nodeIds[0]!, info: nodeInfo({ pools }) }, { actor: "test" });

  server.subsystems.vms.checkDisks = (asked) =>
    Promise.resolve(asked.map(({ disks }) => (disks[0]?.source ? [{ field: "disks[0].source", message: "no such file" }] : [])));
  const whileItArrives = await transcript(host, [
    `image import https://example.org/Tiny_1.qcow2 --checksum sha256:${"ab".repeat(32)}`,
    "vm create early --image tiny-1 --memory 256M --dry-run",
  ]);

  t.teardown(startFakeAgents(host.cluster));
  host.files.set("web.yaml", "name: www\ncpus: 1\nmemory: 256M\ndisks: [{size: 7G, target: vda}]\n");
  const later = await transcript(host, [
    "vm create web --disk 20 --memory 256M",
    "vm create web --disk 2G --memory 2GB",
    "vm create --disk 2G --label a=b web",
    "vm create web --disk 2G --ssh-key nokey.pub",
    "vm create web --disk 2G --memory 256M --cpus 1 --wait",
    "vm rename web www",
    "vm set www --add-disk 20",
    "vm set www --add-disk 1G --disk-size vda=+5G",
    "vm set www --remove-disk vdb",
    "vm apply -f web.yaml --dry-run",
    "vm apply -f web.yaml",
    "vm apply -f web.yaml --yes",
    "vm migrate www n1",
    "vm ssh www ping -c1 db",
    "down --force",
    "upgrade --force",
    "network create back --subnet 10.20.0.0/24 --size 100",
    "join 10.0.0.1",
  ]);
  golden(t, "habits", `${whileItArrives}\n${later}`);
});
