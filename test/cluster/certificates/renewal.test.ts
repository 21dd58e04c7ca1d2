/** Certificate renewal: its timing, its failures, clock jumps and crashes. */
// @slow
import { spawn } from "node:child_process";
import { createPrivateKey, X509Certificate } from "node:crypto";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { resolveConfig } from "../../../src/model/node/config.ts";
import { newSecret } from "../../../src/base/ids.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { certificateNodeId } from "../../../src/base/rpc/peer-certificate.ts";
import type { TlsIdentity } from "../../../src/base/rpc/rpc.ts";
import { expiresAtMs } from "../../../src/cluster/certificates/ca.ts";
import { newKeyPair } from "../../../src/base/crypto/sealed-box.ts";
import { systemClock } from "../../../src/base/clock.ts";
import { createControllers } from "../../support/cluster/controllers.ts";
import { Vault } from "../../../src/cluster/secrets/vault.ts";
import { bootstrapCluster } from "../../../src/cluster/joining/bootstrap.ts";
import { updateIdentity, loadIdentity, saveIdentity } from "../../../src/cluster/joining/identity.ts";
import { certificateFindings, CertificateRenewer, renewAtMs } from "../../../src/cluster/certificates/renewal.ts";
import { nodeInfo, testCluster } from "../../support/api/cluster.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";

const KEYS = { keyOf: () => Promise.resolve(newKeyPair()) };

const DAY_MS = 86_400_000;
const YEAR_MS = 365 * DAY_MS;

async function renewing(t: { teardown: (end: () => void) => void }) {
  const cluster = await testCluster(2);
  const { store } = cluster;
  const nodeId = cluster.nodeIds[0]!;
  const clock = new ManualClock();
  const startMs = Date.now();
  /** How wrong the wall clock is. */
  const wall = { offMs: 0 };
  const taken: TlsIdentity[] = [];
  let tls = await cluster.identity({ kind: "node", nodeId }, YEAR_MS);
  let tries = 0;
  const disk = { full: false };
  const renewal = new CertificateRenewer({
    nodeId,
    store,
    vault: new Vault(nodeId, newKeyPair()),
    identity: () => tls,
    install: (renewed) => {
      tries++;
      if (disk.full) return Promise.reject(new Error("no space left"));
      taken.push((tls = renewed));
      return Promise.resolve();
    },
    newSecret,
    ready: Promise.resolve(),
    clock: { ...systemClock, wallMs: () => startMs + clock.wallMs() + wall.offMs },
    log: silentLogger,
  });
  const loop = createControllers(t, clock, store).start(renewal);
  const looked = (): Promise<void> => new Promise(setImmediate).then(() => loop.settled());
  await looked();
  /** An hour at the most between two looks. */
  const pass = async (ms: number): Promise<void> => {
    for (let left = ms; left > 0; left -= 3_600_000) {
      clock.advance(Math.min(left, 3_600_000));
      await looked();
    }
  };
  return {
    cluster,
    store,
    nodeId,
    taken,
    pass,
    wall,
    disk,
    startMs,
    now: () => startMs + clock.wallMs(),
    tls: () => tls,
    tries: () => tries,
  };
}

t.test("each node renews at its own time, between 60 and 75 % of the certificate's lifetime", (t) => {
  const at = (end: string): number => renewAtMs(`00000000-0000-4000-8000-00000000${end}`, 1_000, 1_000);
  t.equal(at("0000"), 750);
  t.equal(at("ffff"), 600);
  t.ok(at("8000") > 670 && at("8000") < 680);
  t.equal(at("none"), 750, "an id of another form");
  t.end();
});

t.test("a certificate is renewed only when it is due, for the same node and with a new key", async (t) => {
  const { pass, taken, nodeId, now, tls } = await renewing(t);
  const before = tls();
  const dueMs = renewAtMs(nodeId, expiresAtMs(tls().cert), YEAR_MS);
  await pass(dueMs - now() - 2 * 3_600_000);
  t.equal(taken.length, 0);
  await pass(3 * 3_600_000);
  t.equal(taken.length, 1);
  const { ca, cert, key } = taken[0]!;
  t.equal(certificateNodeId(new X509Certificate(cert), ca), nodeId);
  t.ok(new X509Certificate(cert).checkPrivateKey(createPrivateKey(key)));
  t.not(key, before.key);
  t.match(new X509Certificate(cert).subjectAltName, /DNS:roost, .*IP Address:10\.0\.0\.1, DNS:n1/);
  t.ok(expiresAtMs(cert) - now() > YEAR_MS - DAY_MS);
});

t.test("a node whose address has changed gets a certificate for it, once", async (t) => {
  const { pass, store, taken, nodeId } = await renewing(t);
  const row = store.state.nodes.get(nodeId)!;
  store.state.write({ table: "nodes", key: nodeId, row: { ...row, apiAddress: "10.9.0.1:7710" } });
  await pass(2 * 3_600_000);
  t.equal(taken.length, 1);
  t.match(new X509Certificate(taken[0]!.cert).subjectAltName, /IP Address:10\.9\.0\.1/);
});

t.test("if a new certificate cannot be written, the renewal is retried and the old one stays in use", async (t) => {
  const { pass, taken, disk, tls, now, nodeId, tries } = await renewing(t);
  const before = tls();
  disk.full = true;
  await pass(renewAtMs(nodeId, expiresAtMs(before.cert), YEAR_MS) - now() + 3_600_000);
  const once = tries();
  await pass(DAY_MS);
  t.ok(tries() > once && tries() < once + 50, `${tries()} tries`);
  t.equal(tls(), before);
  disk.full = false;
  await pass(2 * 3_600_000);
  t.equal(taken.length, 1);
});

t.test("a clock that jumps by two years does no harm", async (t) => {
  const { pass, taken, wall, now } = await renewing(t);
  wall.offMs = -2 * YEAR_MS;
  await pass(7_200_000);
  t.equal(taken.length, 0, "back: nothing is due");
  wall.offMs = 2 * YEAR_MS;
  await pass(7_200_000);
  t.equal(taken.length, 1, "ahead: renewed");
  const { validFromDate, validToDate } = new X509Certificate(taken[0]!.cert);
  t.ok(validFromDate.getTime() < now() && validToDate.getTime() > now(), "everybody whose clock is right takes it");
  wall.offMs = 0;
  await pass(DAY_MS);
  t.equal(taken.length, 1);
});

t.test("a lapsed node does not renew until it has a token, and a removed node never does", async (t) => {
  const { pass, taken, store, nodeId, now, wall } = await renewing(t);
  const endsMs = now() + YEAR_MS;
  const say = (command: Parameters<typeof store.propose>[0]): Promise<unknown> => store.propose(command, { actor: "test" });
  store.nowMs = now();
  await say({ type: "node.info", nodeId, info: nodeInfo({ certificateEndsMs: endsMs }) });
  await say({ type: "node.suspect", nodeId, silentMs: 2_000 });
  store.nowMs = endsMs + DAY_MS;
  await say({ type: "node.alive", nodeId });
  wall.offMs = YEAR_MS + DAY_MS;
  await pass(7_200_000);
  t.equal(taken.length, 0);
  const found = certificateFindings(store.view(), store.nowMs);
  t.match(found, [
    { severity: "error", where: "n1", what: /expired 1d ago, while the node was offline/, do: /roost token create.*roost join/ },
  ]);
});

t.test("a certificate that is overdue for renewal is a finding", async (t) => {
  const { store, nodeId, now } = await renewing(t);
  const shows = async (leftMs: number): Promise<string[]> => {
    const info = nodeInfo({ certificateEndsMs: now() + leftMs });
    await store.propose({ type: "node.info", nodeId, info }, { actor: "test" });
    return certificateFindings(store.view(), now()).map(({ severity, what }) => `${severity}: ${what}`);
  };
  t.same(await shows(YEAR_MS), []);
  t.same(await shows(0.25 * YEAR_MS), [], "it may be about to be renewed");
  t.same(await shows(60 * DAY_MS), ["warning: it expires in 60d and has not been renewed"]);
  t.same(await shows(-DAY_MS), ["error: it expired 1d ago and has not been renewed"]);
  const late = certificateFindings(store.view(), now() + 19 * YEAR_MS);
  t.match(late[0], { severity: "warning", where: "cluster", what: /^it expires in 3\d\dd.* and all certificates expire with it/ });
});

t.test("kill -9 at any moment leaves a matching certificate and key", async (t) => {
  const data = await mkdtemp(join(tmpdir(), "roost-renewal-"));
  t.teardown(() => rm(data, { recursive: true, force: true }));
  const { values } = resolveConfig({ env: {}, flags: { data, name: "n1" } });
  const pairs = await Promise.all([1, 2, 3].map(() => bootstrapCluster(values, null, Date.now(), KEYS)));
  await saveIdentity(data, pairs[0]!);
  // Writes one pair after the other until it is killed.
  const program = `
    import { updateIdentity } from ${JSON.stringify(join(import.meta.dirname, "../../../src/cluster/joining/identity.ts"))};
    const pairs = ${JSON.stringify(pairs.map(({ tls }) => tls))};
    for (let i = 0; ; i++) {
      await updateIdentity(${JSON.stringify(data)}, { tls: pairs[i % 3] });
      if (i === 0) process.stdout.write("writes");
    }`;
  const seen = new Set<string>();
  for (let round = 0; round < 12; round++) {
    const child = spawn(process.execPath, ["--disable-warning=ExperimentalWarning", "--input-type=module", "-e", program], {
      stdio: ["ignore", "pipe", "inherit"],
    });
    await new Promise<void>((resolve) => child.stdout.once("data", () => resolve()));
    await new Promise((resolve) => setTimeout(resolve, round * 1.7));
    const over = new Promise<void>((resolve) => child.once("exit", () => resolve()));
    child.kill("SIGKILL");
    await over;
    const { cert, key } = (await loadIdentity(data))!.tls;
    t.ok(new X509Certificate(cert).checkPrivateKey(createPrivateKey(key)), `round ${round}`);
    seen.add(key);
  }
  t.ok(seen.size > 1, `${seen.size} of the pairs were met`);
  await updateIdentity(data, { joining: null });
  t.match(await loadIdentity(data), { nodeId: pairs[0]!.nodeId, joining: null }, "and the next write goes through");
});
