/** A load balancer with a real HAProxy, from the cluster's state to real requests. */
import t from "tap";
import { waitFor } from "../../scripts/lab/wait.ts";
import { LoadBalancerService } from "../../src/agent/edge/load-balancer.ts";
import { listNamespacePorts } from "../../src/agent/edge/service.ts";
import { tapName, toIpv6 } from "../../src/model/network/network.ts";
import { Haproxy } from "../../src/network/edge/haproxy.ts";
import { isInstalled } from "../../src/network/programs.ts";
import { BalancerSite } from "./load-balancer.ts";
import { INNER } from "./site.ts";
import { parseCertificate } from "../../src/network/edge/certificates.ts";
import { selfSign } from "../support/real/self-signed.ts";

const NETWORK = { ...INNER, subnet6: "fd00:200::/64" };

t.setTimeout(600_000);
t.test("a load balancer", { skip: !isInstalled("haproxy") && "haproxy is not installed" }, async (t) => {
  const lb = await BalancerSite.make(t, NETWORK);
  const { site, edge } = lb;
  const listProcesses = (): Promise<string> => site.sh("h1", `pgrep -f "^haproxy -D -C ${edge.namespace.dir} "`);

  await t.test("spreads requests over its members, as an unprivileged user", async (t) => {
    await lb.waitForHealth({ web1: "healthy", web2: "healthy" });
    t.same(await lb.listAnswers(), ["web1", "web2"]);
    t.equal(await lb.get("/client"), lb.client, "X-Forwarded-For names the client");
    t.equal(await site.sh("h1", `ps -o uid= -p ${await listProcesses()}`), "65534");
  });

  await t.test("counts each request as a session, also on a reused connection", async (t) => {
    const haproxy = new Haproxy(edge.namespace);
    const before = (await haproxy.readSessions())!;
    await site.sh("client", `curl -s --noproxy '*' 'http://${lb.address}/?[1-5]'`);
    t.equal((await haproxy.readSessions())!.total, before.total + 5);
  });

  await t.test("is not considered stopped when it does not respond", async (t) => {
    const pid = await listProcesses();
    await site.sh("h1", `kill -STOP ${pid}`);
    await t.rejects(new Haproxy(edge.namespace).readSessions(), /HAProxy is not responding/);
    await site.sh("h1", `kill -CONT ${pid}`);
    await lb.waitForHealth({ web1: "healthy", web2: "healthy" });
  });

  await t.test("listens on IPv6", async (t) => {
    const client = toIpv6(NETWORK, lb.client);
    await site.hosts.ip("client", `address add ${client}/64 dev eth0 nodad`);
    t.equal(await lb.get("/client", `[${toIpv6(NETWORK, lb.address)}]`), client);
  });

  await t.test("admits only its allowed sources", async (t) => {
    const address6 = `[${toIpv6(NETWORK, lb.address)}]`;
    const listAdmitted = async (allowedSources: string[]): Promise<boolean[]> => {
      await lb.update({ allowedSources });
      await waitFor("the old process to exit", async () => !(await listProcesses()).includes("\n"), 30_000);
      const isAdmitted = (host: string): Promise<boolean> =>
        lb.get("/", host).then(
          (text) => text.startsWith("web"),
          () => false,
        );
      return [await isAdmitted(lb.address), await isAdmitted(address6)];
    };
    t.same(await listAdmitted(["192.0.2.0/24"]), [false, false]);
    t.same(await listAdmitted(["192.0.2.0/24", `${lb.client}/32`]), [true, false]);
    t.same(await listAdmitted([NETWORK.subnet6]), [false, true]);
    t.same(await listAdmitted([]), [true, true]);
  });

  await t.test("sends nothing to a member that fails its health check", async (t) => {
    await lb.get("/sick", lb.members.web2);
    await lb.waitForHealth({ web1: "healthy", web2: "unhealthy" });
    t.same(await lb.listAnswers(), ["web1"]);
    await lb.update({ vms: ["web1"] });
    await lb.update({ vms: ["web1", "web2"] });
    t.same(await lb.listAnswers(), ["web1"], "also right after it was added");
    await lb.update({ drainTimeoutMs: 200_000 });
    t.same(await lb.listAnswers(), ["web1"], "and right after a reload");
    await lb.waitForHealth({ web1: "healthy", web2: "unhealthy" });
    await lb.update({ vms: ["nobody"] });
    await lb.update({ vms: ["web2"] });
    t.not((await edge.service.readStatus()).members["web2"], "healthy", "it is not called healthy for being the only member");
    await lb.update({ vms: ["web1", "web2"] });
    await lb.waitForHealth({ web1: "healthy", web2: "unhealthy" });
    await lb.update({ drainTimeoutMs: 300_000 });
    await lb.get("/well", lb.members.web2);
    await lb.waitForHealth({ web1: "healthy", web2: "healthy" });
  });

  await t.test("a new agent adopts the process, and restarts it after a crash", async (t) => {
    const pid = await listProcesses();
    const { state } = site.log;
    const service = new LoadBalancerService({ namespace: edge.namespace, readEdgeKey: () => Promise.reject(new Error("no voter")) });
    await service.configure(state, { id: "web" });
    t.equal(await listProcesses(), pid);
    process.kill(Number(pid), "SIGKILL");
    await waitFor(
      "the crash to be reported",
      () =>
        service.readStatus().then(
          () => false,
          () => true,
        ),
      30_000,
    );
    await service.configure(state, { id: "web" });
    t.same(await lb.listAnswers(), ["web1", "web2"]);
  });

  await t.test("terminates TLS for several names, redirects to it, and serves further ports with the PROXY protocol", async (t) => {
    const before = site.log.state.loadBalancers.get("web")!;
    const reload = async (changes: Parameters<typeof lb.update>[0]): Promise<void> => {
      await lb.update(changes);
      await waitFor("the old process to exit", async () => !(await listProcesses()).includes("\n"), 30_000);
    };
    const curl = (words: string): Promise<string> =>
      site.sh("client", `curl -ksS --noproxy '*' --connect-to ::${lb.address}: ${words} 2>&1; echo`);
    for (const name of ["a", "b"]) {
      const spec = { id: name, name, vdc: "default", webUi: false, ...(await parseCertificate(selfSign(`${name}.example.org`), 0)) };
      site.log.ok({ type: "resource.create", kind: "certificate", spec });
    }
    await reload({ certificates: ["a", "b"], redirectHttp: true, extraPorts: [{ port: 25, memberPort: 7 }] });
    t.notMatch(await curl("-L -H 'X-Forwarded-For: forged' http://a.example.org/client"), "forged");
    t.equal(await curl("-L -H 'X-Forwarded-Proto: forged' -w ' %{http_version}' http://a.example.org/scheme"), "https 2");
    t.match(await curl("-v https://b.example.org/"), "CN=b.example.org");
    t.match(await curl("--http0.9 http://a:25/"), /^GET /);

    await reload({ proxyProtocol: "v1", checkPath: "", vms: ["web1"] });
    await lb.update({ vms: ["web2"] });
    t.match(await curl("--http0.9 http://a:25/"), `PROXY TCP4 ${lb.client} ${lb.address}`, "also to a member that was added later");
    await reload({ proxyProtocol: "v2", extraPorts: [{ port: 25, memberPort: 9 }] });
    await lb.waitForHealth({ web2: "unhealthy" });
    site.log.state.loadBalancers.write("web", before);
    await lb.waitForHealth({ web1: "healthy", web2: "healthy" });
  });

  await t.test("an invalid configuration leaves the old one serving the current members", async (t) => {
    const { loadBalancers } = site.log.state;
    loadBalancers.write("web", { ...loadBalancers.get("web")!, checkPath: '/"', vms: ["web2"] });
    await t.rejects(lb.configure(), /HAProxy rejected the configuration: .*unmatched quote/);
    t.same(await lb.listAnswers(), ["web2"]);
  });

  await t.test("its namespace is broken once a port is gone", async (t) => {
    const ports = listNamespacePorts(site.log.state, site.log.state.edges.get("web")!);
    t.notOk(await edge.namespace.isBroken(ports));
    await edge.namespace.deletePorts([tapName(lb.address)]);
    t.ok(await edge.namespace.isBroken(ports));
  });

  await edge.stop();
  await waitFor("HAProxy to exit", async () => (await listProcesses()) === "", 30_000);
});
