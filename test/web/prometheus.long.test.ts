/** A real Prometheus reads a lab with a guest, by the configuration that docs/how-to/monitoring.md shows. */
// @area web
import { spawn } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { parse } from "yaml";
import { unpackPackages } from "../../scripts/guest.ts";
import { run, tryRun } from "../../scripts/lab/run.ts";
import { waitFor } from "../../scripts/lab/wait.ts";
import { clusterForTest, SOON_MS } from "../support/real/e2e.ts";
import { labSkipReason } from "../support/real/lab.ts";
import { readGuide } from "../support/guide.ts";

const DOCS = join(import.meta.dirname, "../../docs");
const PORT = 19_090;

async function ask<T>(path: string): Promise<T> {
  const answer = await fetch(`http://127.0.0.1:${PORT}/api/v1/${path}`);
  const { data, error } = (await answer.json()) as { data: T; error?: string };
  if (error !== undefined) throw new Error(`${path}: ${error}`);
  return data;
}

/** Every query that the repository has, with where it stands. */
function queries(): { where: string; query: string }[] {
  const rules = parse(readFileSync(join(DOCS, "monitoring/rules.yml"), "utf8")) as {
    groups: { rules: { alert: string; expr: string }[] }[];
  };
  const { panels } = JSON.parse(readFileSync(join(DOCS, "monitoring/dashboard.json"), "utf8")) as {
    panels: { title: string; targets: { expr: string }[] }[];
  };
  return [
    ...rules.groups.flatMap((group) => group.rules.map(({ alert, expr }) => ({ where: alert, query: expr }))),
    ...panels.flatMap(({ title, targets }) => targets.map(({ expr }) => ({ where: title, query: expr }))),
  ];
}

t.setTimeout(900_000);
t.test(
  "Prometheus discovers the nodes, has the metrics for the rules and dashboard, and notices a node failure",
  { skip: await labSkipReason() },
  async (t) => {
    // Installed, it would run as a service of this machine.
    const bin = join(await unpackPackages(t.testdir(), ["prometheus"]), "usr/bin");
    const cluster = await clusterForTest(t, "prometheus");
    const { base, nodes } = cluster.lab;
    await cluster.createGuests(["web1"]);
    await cluster.must(["user", "create", "admin", "--role", "admin"]);
    const root = (line: string) => cluster.roostOn(cluster.node("n1"), line.split(" "));
    await root("user create prometheus --role viewer");
    const token = (await root("user token create scrape --user prometheus")).stdout.trim();
    const get = (ip: string, path: string) =>
      run(["curl", "-ksf", "--noproxy", "*", "--oauth2-bearer", token, `https://${ip}:7712${path}`]);
    writeFileSync(join(base, "roost-token"), token);
    writeFileSync(join(base, "roost-ca.pem"), await get(cluster.node("n1").ip, "/ca.pem"));
    for (const { name, ip } of nodes)
      t.match(
        await tryRun([`${bin}/promtool`, "check", "metrics"], { input: await get(ip, "/metrics") }),
        { code: 0 },
        `metrics of ${name}`,
      );

    const shown = /```yaml\n(scrape_configs:.*?)```/s.exec(readGuide("monitoring"))![1]!;
    const scraping = shown.replaceAll("/etc/prometheus", base).replaceAll(/10\.0\.0\.(\d)/g, (_, n: string) => cluster.node(`n${n}`).ip);
    const config = join(base, "prometheus.yml");
    writeFileSync(
      config,
      `global: {scrape_interval: 3s, evaluation_interval: 3s}\nrule_files: [${DOCS}/monitoring/rules.yml]\n${scraping}`,
    );
    t.match(await tryRun([`${bin}/promtool`, "check", "config", config]), { code: 0, stdout: /\d+ rules found/ });
    const server = spawn(
      `${bin}/prometheus`,
      [`--config.file=${config}`, `--storage.tsdb.path=${base}/series`, `--web.listen-address=127.0.0.1:${PORT}`],
      { stdio: "ignore" },
    );
    t.teardown(() => void server.kill("SIGKILL"));

    type Found = { result: { metric: Record<string, string> }[] };
    const series = async (query: string) =>
      (await ask<Found>(`query?query=${encodeURIComponent(query)}`)).result.map(({ metric }) => metric);
    const until = (query: string) => waitFor(query, async () => (await series(query)).length > 0, 3 * SOON_MS, { everyMs: 1_000 });
    await until("count(up == 1) == 3");
    t.same((await series("up")).map(({ instance = "" }) => instance).toSorted(), ["n1", "n2", "n3"], "each node once");
    await until('{vm="web1"}');
    await cluster.node("n3").kill("all");
    await until('ALERTS{instance="n3"}');
    await until("roost_cluster_alerts > 0");
    t.comment(`rules that hold now: ${(await series("ALERTS")).map(({ alertname }) => alertname).join(", ")}`);

    // This lab has no place for backups, no cluster storage and no guest agent.
    const names = await ask<string[]>("label/__name__/values");
    for (const { where, query } of queries()) {
      await series(query);
      t.same(
        (query.match(/roost_\w+/g) ?? []).filter((name) => !names.includes(name) && !/backup|roost_storage|filesystem/.test(name)),
        [],
        where,
      );
    }
  },
);
