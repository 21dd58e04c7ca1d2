/** The latency histograms of a running agent, whose fsyncs are measured in the consensus thread. */
import t from "tap";
import { socketPath } from "../../src/model/node/config.ts";
import { createClient } from "../../src/base/rpc/client.ts";
import { Hosts } from "../support/real/loopback-hosts.ts";

const LIMITS = { timeoutMs: 20_000 };

t.setTimeout(120_000);
t.test("an agent reports the latency of commits, fsyncs and API calls", async (t) => {
  const hosts = await Hosts.create();
  t.teardown(() => hosts.close());
  const host = await hosts.add("n1");
  await host.up();
  const client = createClient({ endpoints: [socketPath(host.data)] });
  t.teardown(() => client.close());
  const scrape = async (): Promise<string> => (await client.call("UsageService", "GetMetrics", {}, LIMITS)).text;

  await client.call("ClusterService", "CreateToken", {}, LIMITS);
  await t.rejects(client.call("VmService", "GetVm", { vm: "missing" }, LIMITS));
  await host.until("an fsync is reported", async () => /^roost_raft_fsync_duration_seconds_count [1-9]/m.test(await scrape()));
  const text = await scrape();
  t.match(text, /^roost_raft_commit_duration_seconds_bucket\{le="10"\} [1-9]/m);
  t.match(text, /^roost_api_call_duration_seconds_count\{method="ClusterService\/CreateToken",code="OK"\} 1$/m);
  t.match(text, /^roost_api_call_duration_seconds_count\{method="VmService\/GetVm",code="NOT_FOUND"\} 1$/m);
});
