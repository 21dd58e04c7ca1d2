/** Lost quorum, backups and watchers, with agents as processes that are killed. */
// @area cluster
import { cp, mkdtemp, readFile, stat, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { createServer } from "node:tls";
import t from "tap";
import { newSecret } from "../../src/base/ids.ts";
import type { TlsIdentity } from "../../src/base/rpc/rpc.ts";
import { expiresAtMs } from "../../src/cluster/certificates/ca.ts";
import { loadIdentity, saveIdentity } from "../../src/cluster/joining/identity.ts";
import { newIdentity } from "../../src/cluster/certificates/signing.ts";
import { loadOrCreateNodeKey } from "../../src/cluster/secrets/node-key.ts";
import { Vault } from "../../src/cluster/secrets/vault.ts";
import { StateDb } from "../../src/cluster/persistence/state-db.ts";
import type { Vm } from "../../src/model/vm/vm.ts";
import { Hosts, type Host } from "../support/real/loopback-hosts.ts";

t.setTimeout(600_000);

const VM = "name: a\ncpus: 1\nmemory: 64MiB\ndisks: []\n";

async function names(host: Host): Promise<string[]> {
  return (JSON.parse(await host.must("vm", "list", "-o", "json")) as { name: string }[]).map(({ name }) => name);
}

/** A new voter gets the key of the cluster's secrets a moment after its vote, and writes its tables later again. */
async function untilKeysAreStored(voters: readonly Host[]): Promise<void> {
  const isStored = async ({ data }: Host): Promise<boolean> => {
    const { nodeId } = (await loadIdentity(data))!;
    // The agent holds the lock of the database itself.
    const copy = await mkdtemp(`${data}-copy-`);
    await cp(join(data, "state"), copy, { recursive: true });
    const db = await StateDb.open(copy);
    const { state } = await db.load();
    await db.close();
    return state.cluster?.keyring?.copies[nodeId] !== undefined;
  };
  // A copy that was made during a write may not open.
  for (const host of voters) await host.until("holding the key of the secrets", () => isStored(host).catch(() => false));
}

/** What it has instead from here on: a certificate that ended a minute ago. */
async function endCertificate({ data }: Host): Promise<TlsIdentity> {
  const identity = (await loadIdentity(data))!;
  const db = await StateDb.open(join(data, "state"));
  const { state } = await db.load();
  const cluster = state.cluster!;
  const vault = new Vault(identity.nodeId, await loadOrCreateNodeKey(identity.nodeId, { ROOST_ETC: `${data}-etc` }));
  await db.close();
  const nowMs = Date.now() - cluster.settings["node.certificateMs"] - 60_000;
  const me = state.nodes.get(identity.nodeId)!;
  const tls = await newIdentity({ view: state, cluster, vault, own: identity.tls }, me, { nowMs, serial: newSecret(16) });
  await saveIdentity(data, { ...identity, tls });
  return tls;
}

/** As if the ones left out had gone on among themselves: one more VM in its state, which runs there. */
async function runsBesides({ data }: Host, name: string): Promise<void> {
  const { nodeId } = (await loadIdentity(data))!;
  const db = await StateDb.open(join(data, "state"));
  const { state, position } = await db.load();
  const [vm] = state.vms.values();
  const claim = { ...vm!.claim, nodeId, generation: 99 } as Vm["claim"];
  db.write([{ table: "vms", key: name, row: { ...vm!, id: name, number: 99, definition: { ...vm!.definition, name }, claim } }], position);
  await db.close();
}

t.test(
  "two of three nodes fail for good: the third recovers, and the others are refused until they rejoin",
  { timeout: 240_000 },
  async (t) => {
    const hosts = await Hosts.create();
    t.teardown(() => hosts.close());
    const [n1, n2, n3] = (await hosts.form(3)) as [Host, Host, Host];
    await untilKeysAreStored([n1, n2, n3]);
    const file = join(hosts.root, "vm.yaml");
    await writeFile(file, VM);
    await n1.must("vm", "create", "-f", file);

    const followed: { revision: number; position: number }[] = [];
    const stopFollowing = n3.follow(1, followed);
    t.teardown(stopFollowing);

    const verified = JSON.parse(await n2.must("cluster", "verify", "-o", "json")) as { nodes: { node: string; result: string }[] };
    t.same(
      verified.nodes.map(({ node, result }) => `${node} ${result}`),
      ["n1 same", "n2 same", "n3 same"],
    );

    const recoveryKey = join(hosts.root, "recovery-key");
    await writeFile(recoveryKey, await n3.must("cluster", "recovery-key", "create", "--yes"), { mode: 0o600 });
    const backup = join(hosts.root, "backup");
    await n3.must("state", "backup", backup);
    t.equal((await stat(backup)).mode & 0o777, 0o600, "it holds the CA's key");
    t.match((await n3.roost("state", "backup", backup)).err, /already exists/);

    await t.test("a recovery is refused while there is a quorum", async (t) => {
      await n3.kill();
      t.match((await n3.roost("cluster", "recover", "--yes")).err, /has not lost quorum: n\d has a leader/);
      await n3.up();
      // Reads wait until n3 has all that was committed without it. Else what n1 and n2 committed meanwhile dies with them.
      await n3.must("node", "list");
    });

    await n1.kill();
    await n2.kill();
    t.match((await n3.roost("token", "create", "--timeout", "3s")).err, /no leader|majority/);
    t.match((await n3.roost("cluster", "recover", "--yes")).err, /in use by another process/, "not beside a running agent");
    await n3.kill();

    await t.test("it first shows what would happen, and changes nothing", async (t) => {
      const said = JSON.parse(await n3.must("cluster", "recover", "-o", "json")) as {
        done: boolean;
        nodes: { name: string; fate: string }[];
      };
      t.match(said, {
        done: false,
        nodes: [
          { name: "n3", fate: "goes on" },
          { name: "n1", fate: "unknown" },
          { name: "n2", fate: "unknown" },
        ],
      });
    });
    await endCertificate(n3);
    const recovered = JSON.parse(await n3.must("cluster", "recover", "--off", "n1", "--yes", "-o", "json")) as {
      done: boolean;
      generation: number;
    };
    t.ok(recovered.done);
    const { generation } = recovered;
    t.ok(generation > 1);
    await n3.up();
    await n3.until("able to change things", async () => (await n3.roost("token", "create", "--timeout", "3s")).code === 0);
    t.same(await names(n3), ["a"]);
    const shown = JSON.parse(await n3.must("cluster", "show", "-o", "json")) as { generation: number; voters: number; alarms: string[] };
    t.match(shown, { generation, voters: 1, alarms: [/VM placement is suspended: the cluster does not know which VMs are running on n2/] });

    await t.test("failed nodes that return unchanged are refused, and know it", async (t) => {
      await n2.up();
      await n2.until("told that it was left out", async () => n2.log.includes("was recovered without this node"));
      const refused = await n2.roost("token", "create", "--timeout", "3s");
      t.match(refused.err, `recovered without this node (generation ${generation})`);
      t.match(refused.err, /roost cluster rejoin/);
      await n2.kill();
    });

    await t.test("they rejoin under their own names, even with expired certificates", async (t) => {
      await endCertificate(n2);
      await runsBesides(n2, "left");
      t.match(await n2.must("cluster", "rejoin", n3.api), /will be stopped when the node rejoins: left\./);
      t.match((await n2.roost("cluster", "rejoin", n3.api, "--yes")).err, /does not know to be running there: left/);
      t.match(await n2.must("cluster", "rejoin", n3.api), `With \`--yes\`, n2 moves from generation 1 to ${generation}`);
      await n2.must("cluster", "rejoin", n3.api, "--yes", "--accept-loss");
      await n2.up();
      await n2.until(
        "ready",
        async () => (await n2.must("node", "list")).includes("n2  ready") || /n2\s+ready/.test(await n2.must("node", "list")),
      );
      const after = JSON.parse(await n2.must("cluster", "show", "-o", "json")) as { alarms: string[] };
      t.same(after.alarms, [], "n1 is off by the operator's word, n2 is here");
    });

    await t.test("a client that followed events on n3 throughout saw each event once", async (t) => {
      const all = JSON.parse(await n3.must("events", "--from-revision", "1", "-o", "json")) as { revision: number; position: number }[];
      const mark = ({ revision, position }: { revision: number; position: number }): string => `${revision}.${position}`;
      await n3.until("told everything", async () => followed.length >= all.length);
      t.same(followed.slice(0, all.length).map(mark), all.map(mark));
    });

    await t.test("the backup restores the cluster elsewhere, and a damaged one is refused", async (t) => {
      const bytes = await readFile(backup);
      const bad = join(hosts.root, "bad");
      const at = bytes.length >> 1;
      bytes[at] = (bytes[at] ?? 0) ^ 1;
      await writeFile(bad, bytes);
      // A restore refuses `--off` for a node that responds.
      await n2.kill();
      const other = await hosts.add("n9");
      t.match((await other.roost("state", "restore", bad, ...other.place, "--yes")).err, /at byte \d+/);
      t.match(await other.must("state", "restore", backup, ...other.place), /Nothing was changed/);
      await other.must(
        "state",
        "restore",
        backup,
        ...other.place,
        "--generation",
        "7",
        "--off",
        "n1,n2",
        "--yes",
        "--recovery-key-file",
        recoveryKey,
      );
      await other.up();
      await other.until("serving", async () => (await other.roost("token", "create", "--timeout", "3s")).code === 0);
      t.same(await names(other), ["a"]);
      t.match(JSON.parse(await other.must("cluster", "show", "-o", "json")), {
        generation: 7,
        alarms: [/does not know which VMs are running on n3/],
      });
      t.match((await other.roost("state", "restore", backup, ...other.place, "--yes")).err, /already contains a node/);
    });
  },
);

t.test("two of five nodes survive: the one with the longer log recovers, and the other follows it", async (t) => {
  t.setTimeout(300_000);
  const hosts = await Hosts.create();
  t.teardown(() => hosts.close());
  const [n1, n2, n3, n4, n5] = (await hosts.form(5)) as [Host, Host, Host, Host, Host];
  await n1.until(
    "five voters",
    async () => (JSON.parse(await n1.must("cluster", "show", "-o", "json")) as { voters: number }).voters === 5,
  );
  await untilKeysAreStored([n4, n5]);
  await n4.kill();
  const file = join(hosts.root, "vm.yaml");
  await writeFile(file, VM);
  await n1.must("vm", "create", "-f", file);
  await n5.until("caught up", async () => (await n5.must("--stale", "vm", "list")).includes("a"));
  await Promise.all([n1.kill(), n2.kill(), n3.kill()]);

  let said = await n4.roost("cluster", "recover", "--yes");
  // For an election time-out n5 still believes in the leader that it heard last.
  await n4.until("sure that there is no leader", async () => {
    if (!said.err.includes("has not lost quorum")) return true;
    said = await n4.roost("cluster", "recover", "--yes");
    return false;
  });
  t.match(said.err, /n5 has a newer log \(index \d+ in term \d+; this node has index \d+/);
  t.match(said.err, /run the recovery on n5/);
  await n5.kill();

  await t.test("a node that is reachable but does not report its log is not assumed to have failed", async (t) => {
    const ended = await endCertificate(n5);
    t.ok(expiresAtMs(ended.cert) < Date.now());
    const server = createServer({ ...ended, ALPNProtocols: ["h2"] });
    server.on("tlsClientError", () => {});
    await new Promise<void>((resolve) => server.listen(Number(n5.api.split(":")[1]), "127.0.0.1", resolve));
    t.match((await n4.roost("cluster", "recover", "--yes")).err, /n5 is reachable but did not report the state of its log/);
    await new Promise((resolve) => server.close(resolve));
  });

  await n4.up();
  const answer = JSON.parse(await n5.must("cluster", "recover", "--off", "n1,n2,n3", "--yes", "-o", "json")) as {
    nodes: { name: string; fate: string }[];
  };
  t.same(
    answer.nodes.map(({ name, fate }) => `${name} ${fate}`),
    ["n5 goes on", "n1 off", "n2 off", "n3 off", "n4 survives"],
  );
  await n5.up();
  await n5.until("able to change things", async () => (await n5.roost("token", "create", "--timeout", "3s")).code === 0);
  await n4.kill();
  await n4.must("cluster", "rejoin", n5.api, "--yes");
  await n4.up();
  await n4.until("ready", async () => /n4\s+ready/.test(await n4.must("node", "list")));
  t.same(await names(n4), ["a"]);
  t.same((JSON.parse(await n4.must("cluster", "show", "-o", "json")) as { alarms: string[] }).alarms, []);
});
