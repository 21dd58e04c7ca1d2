/** `roost top`, and usage beside other things. */
import t from "tap";
import type { DomainStats } from "../../../src/hypervisor/driver.ts";
import { cliHost, startFakeAgents } from "../../support/api/cli.ts";
import { createClient } from "../../../src/base/rpc/client.ts";

const totals = { cpus: 2, cpuTimeNs: 0, diskReadBytes: 0, diskWriteBytes: 0, netRxBytes: 0, netTxBytes: 0, atMs: 0, memoryBytes: 0 };
const rates = { cpuPercent: 12.34, memoryBytes: 100 * 2 ** 20, diskReadRate: 1_536, diskWriteRate: 0, netRxRate: 2e6, netTxRate: 10 };

t.test("the busiest come first, and a silent node is named", async (t) => {
  const host = await cliHost(2);
  t.teardown(() => host.close());
  const { cluster } = host;
  t.teardown(startFakeAgents(cluster));
  host.files.set("vms.yaml", "name: calm\ncpus: 2\nmemory: 128MiB\nnics: []\n---\nname: busy\ncpus: 2\nmemory: 128MiB\nnics: []\n");
  t.equal((await host.run(["vm", "create", "-f", "vms.yaml", "--wait"])).code, 0);
  const vms = [...cluster.store.view().vms.values()];
  cluster.server.subsystems.usage = {
    node: () => ({ total: { ...totals, memoryTotalBytes: 2 ** 31, uptimeMs: 0 }, rates }),
    vms: () =>
      vms.map(({ id, definition }) => ({
        total: { ...totals, vmId: id, generation: 1 } satisfies DomainStats & { atMs: number },
        rates: { ...rates, cpuPercent: definition.name === "busy" ? 99 : 1 },
      })),
    since: (vmId) => [{ atMs: vmId === null ? 1 : 2, ...rates }],
  };
  const second = cluster.nodeIds[1]!;
  cluster.store.state.write({ table: "nodes", key: second, row: { ...cluster.store.state.nodes.get(second)!, state: "unreachable" } });
  using client = createClient({ endpoints: [host.socket] });
  const history = await client.call("UsageService", "GetUsageHistory", { vm: "busy", windowMs: 7 * 86_400_000 }, { timeoutMs: 10_000 });
  t.match(history.unreachableNodes, [{ node: "n2" }], "a history says whose part is missing");
  const { out, code } = await host.run(["top"]);
  t.equal(code, 0);
  t.equal(
    out,
    [
      "NODE  CPU  CPUS   MEMORY  TOTAL       READ  WRITE     NET IN  NET OUT",
      "n1    12%     2  100 MiB  2 GiB  1.5 KiB/s  0 B/s  1.9 MiB/s   10 B/s",
      "no data: n2: the node is unreachable",
      "",
      "VM    NODE  CPU  CPUS   MEMORY    TOTAL       READ  WRITE     NET IN  NET OUT",
      "busy  n1    99%     2  100 MiB  128 MiB  1.5 KiB/s  0 B/s  1.9 MiB/s   10 B/s",
      "calm  n1     1%     2  100 MiB  128 MiB  1.5 KiB/s  0 B/s  1.9 MiB/s   10 B/s",
      "",
    ].join("\n"),
  );
  const json = JSON.parse((await host.run(["top", "-o", "json", "--sort", "memory"])).out) as { vms: { vm: string }[] };
  t.equal(json.vms.length, 2);
  t.match((await host.run(["top", "--sort", "size"])).err, /--sort: expected one of cpu, memory, disk, net/);
  t.match((await host.run(["vm", "show", "busy"])).out, /Usage: +CPU 99%, memory 100 MiB, disk 1.5 KiB\/s read and 0 B\/s write/);
  t.match((await host.run(["node", "show", "n1"])).out, /Load: +CPU 12%/);
  t.match((await host.run(["vm", "list", "-o", "wide"])).out, /busy .* 99% +100 MiB/);
});
