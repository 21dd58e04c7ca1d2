/** The cluster address on hosts with a plain NIC, and the device jobs, with real agents and a real packet filter. */
// @area edge
import { request } from "node:https";
import { join } from "node:path";
import t from "tap";
import { roostCommand } from "../../scripts/lab/agent.ts";
import { waitFor } from "../../scripts/lab/lab.ts";
import type { LabNode } from "../../scripts/lab/node.ts";
import { tryRun } from "../../scripts/lab/run.ts";
import type { ClusterAddress__Output } from "../../src/gen/roost/v1/cluster_address.ts";
import type { Task__Output } from "../../src/gen/roost/v1/task.ts";
import { clusterForTest, SOON_MS } from "../support/real/e2e.ts";
import { labSkipReason } from "../support/real/lab.ts";

const PASSWORD = "correct horse battery";

interface WebRequest {
  ca?: string;
  /** The headers that a login has yielded. */
  session?: Record<string, string>;
  body?: object;
}

/** Like a browser on a new connection. With `ca`, it checks that the certificate is valid for the host. */
function fetchWeb(host: string, path: string, { ca, session, body }: WebRequest = {}) {
  const origin = `https://${host}:7712`;
  const headers = { origin, ...session, "content-type": "application/json" };
  const options = { method: body === undefined ? "GET" : "POST", headers, ca, rejectUnauthorized: ca !== undefined, agent: false };
  return new Promise<{ status: number; text: string; session: Record<string, string> }>((resolve) => {
    const sent = request(origin + path, { ...options, signal: AbortSignal.timeout(10_000) }, (response) => {
      const chunks: Buffer[] = [];
      const [cookie = ""] = response.headers["set-cookie"]?.[0]?.split(";") ?? [];
      const issued = { cookie, "roost-session-key": String(response.headers["roost-session-key"]) };
      response.on("data", (chunk: Buffer) => chunks.push(chunk));
      response.on("close", () => resolve({ status: response.statusCode ?? 0, text: Buffer.concat(chunks).toString(), session: issued }));
    });
    sent.on("error", ({ message }) => resolve({ status: 0, text: message, session: {} })).end(JSON.stringify(body));
  });
}

t.setTimeout(900_000);
t.test("the cluster address and the network devices", { skip: await labSkipReason() }, async (t) => {
  const cluster = await clusterForTest(t, "address");
  const { lab } = cluster;
  const ip = `${lab.subnet}.100`;
  const roost = (words: string): Promise<string> => cluster.must(words.split(" "));
  const holds = async (node: LabNode): Promise<boolean> => (await node.must("ip address")).includes(`${ip}/32`);
  const waitForHolder = async (former?: LabNode): Promise<LabNode> => {
    const find = async (saw: (seen: unknown) => void): Promise<string | null> => {
      const [{ edge } = { edge: null }] = await cluster.json<ClusterAddress__Output[]>(["cluster", "address", "list"]).catch(() => []);
      saw(edge);
      return edge?.state === "active" && edge.node !== former?.name ? edge.node : null;
    };
    return lab.node(await waitFor("a holder", find, SOON_MS, { everyMs: 500 }));
  };
  const waitForWeb = (host: string, path: string, options: WebRequest): Promise<boolean> => {
    const answers = async (saw: (seen: unknown) => void): Promise<boolean> => {
      const response = await fetchWeb(host, path, options);
      saw(response);
      return response.status === 200;
    };
    return waitFor(`${path} at ${host}`, answers, SOON_MS, { everyMs: 500 });
  };
  const { text: ca } = await fetchWeb(lab.node("n1").ip, "/ca.pem");

  await t.test("addresses that cannot be used are refused", async (t) => {
    await t.rejects(roost(`cluster address create main --ip ${lab.node("n2").ip}`), /belongs to node n2/);
    await t.rejects(roost(`cluster address create main --ip ${lab.subnet}.254`), /in use by the device with the MAC address/);
    await t.rejects(roost("cluster address create main --ip 198.51.100.7"), /outside the subnets of node/);
  });

  await t.test("a VM's firewall is a job of its tasks", async (t) => {
    t.match((await cluster.roost(["settings", "set", "openSession.byvdc", "true"])).stderr, /no effect: .* no network device/);
    await roost("firewall create web --vms web --allow tcp/80");
    await cluster.createGuests(["web"], "ha: {enabled: false}\nnics: [{network: default}]\n");
    await roost("vm delete web --yes --wait");
    const tasks = await cluster.json<Task__Output[]>(["task", "list"]);
    const jobs = tasks.flatMap((task) => task.jobs).filter(({ name }) => name.endsWith("register-firewall"));
    const done = { state: "done", steps: [{ name: "rules loaded", detail: "firewall web" }] };
    t.match(jobs, [done, done]);
  });

  await t.test("the address moves with its sessions, and only one node has it", async (t) => {
    await roost(`cluster address create main --ip ${ip}`);
    const first = await waitForHolder();
    t.comment(await roost("cluster address show main"));
    t.same(
      await Promise.all(lab.nodes.map(holds)),
      lab.nodes.map((node) => node === first),
    );
    for (const node of lab.nodes) t.match(await node.must("nft list set ip roost restricted_nodes"), ip, "guests are kept from it");

    await roost("user create admin --role admin");
    await cluster.must(["user", "password", "admin"], { input: `${PASSWORD}\n` });
    await waitForWeb(ip, "/", { ca });
    const { session, status, text } = await fetchWeb(ip, "/v1/session", { ca, body: { user: "admin", password: PASSWORD } });
    t.equal(status, 200, text);
    const asUser = (words: string[]) =>
      tryRun([...roostCommand(), ...words], {
        input: `${PASSWORD}\n`,
        timeoutMs: SOON_MS,
        env: { XDG_CONFIG_HOME: join(lab.base, "user") },
      });
    const { caFingerprint } = await cluster.json<{ caFingerprint: string }>(["cluster", "show"]);
    t.match(await asUser(["login", `${ip}:7710`, "--user", "admin", "--fingerprint", caFingerprint]), { code: 0 });

    await first.pause("agent");
    await waitFor("the keeper to withdraw the address", async () => !(await holds(first)), SOON_MS);
    await waitForWeb(ip, "/v1/nodes", { ca, session });
    await first.resume("agent");
    const second = await waitForHolder(first);
    t.same(
      await Promise.all(lab.nodes.map(holds)),
      lab.nodes.map((node) => node === second),
    );
    t.match(await asUser(["node", "list"]), { code: 0 }, "the CLI still works at the address");

    await Promise.all(lab.nodes.filter((node) => node !== second).map((node) => node.cut()));
    await waitFor("the address to be withdrawn without a quorum", async () => !(await holds(second)), SOON_MS);
    await waitForWeb(second.ip, "/", { ca });
    await Promise.all(lab.nodes.map((node) => node.heal()));
    await waitForWeb(ip, "/v1/nodes", { ca, session });

    await roost("cluster address delete main --yes");
    await waitFor("no node to have it", async () => !(await Promise.all(lab.nodes.map(holds))).includes(true), SOON_MS);
  });
});
