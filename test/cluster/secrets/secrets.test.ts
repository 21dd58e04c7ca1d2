/** Who can read the secrets of the state, as voters come and go; nothing here needs a disk or a network. */
import t from "tap";
import type { Command } from "../../../src/state/commands.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { newKeyPair } from "../../../src/base/crypto/sealed-box.ts";
import { newRecoveryKey, openRecovery } from "../../../src/cluster/secrets/recovery-key.ts";
import { secretsFindings, createSecretsController } from "../../../src/controllers/cluster/secrets.ts";
import { buildRecoveryKeyCommand, buildResealCommand, sealDevice, sealSecret, Vault } from "../../../src/cluster/secrets/vault.ts";
import { passwordSecretPath, totpSecretPath, PROVIDER_SECRET, receiverSecretPath } from "../../../src/model/cluster/keyring.ts";
import type { FenceDevice } from "../../../src/model/ha/fencing.ts";
import { errorWith } from "../../support/messages.ts";
import { applyMembership } from "../../../src/state/apply.ts";
import { MemoryStore } from "../../support/cluster/memory-store.ts";
import { CommandLog } from "../../state/log.ts";
import { createResource } from "../../support/cluster/commands.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";

const bmc: FenceDevice = { name: "bmc", level: 1, agent: "redfish", options: {}, secrets: { password: "hunter2" }, timeoutMs: 10_000 };

/** A cluster with a sealed password, in which the first `voters` nodes vote. */
async function cluster(voters = 1) {
  const log = CommandLog.withNodes(3);
  log.ok({ type: "fencing.set", nodeId: "n3", device: bmc });
  const { state } = log;
  const store = new MemoryStore("n1", state);
  const vaults = new Map(["n1", "n2", "n3"].map((id) => [id, new Vault(id, newKeyPair())]));
  const vault = (id: string): Vault => vaults.get(id)!;
  const tell = (id: string): void => log.hello(id, { publicKey: vault(id).own.publicKey });
  const vote = (count: number): void => {
    const peers = {
      voters: Array.from({ length: count }, (_, i) => i + 1),
      outgoing: [],
      learners: [],
      learnersNext: [],
      autoLeave: false,
    };
    applyMembership(state, peers, { index: state.index + 1, term: 1 });
  };
  const handedTo: (readonly number[] | null)[] = [];
  const raftStore = {
    view: () => state,
    propose: store.propose.bind(store),
    transferLeadership: (among: number[] | null = null) => void handedTo.push(among),
  };
  /** One look of the service on a leader. */
  const look = (leader = "n1"): Promise<void> => {
    store.origin = leader;
    return reconcileAll(createSecretsController(raftStore, vault(leader), silentLogger), 1);
  };
  const password = (id: string): string => {
    const device = state.fencing.get("n3")!.devices[0]!;
    return vault(id).openDevice(state, "n3", device).secrets["password"] ?? "";
  };
  for (const id of vaults.keys()) tell(id);
  log.ok(buildResealCommand(state, ({ text }) => text, new Map([["n1", vault("n1").own.publicKey]]), "founded"));
  vote(voters);
  await look();
  return { log, state, store, vault, tell, vote, look, password, handedTo };
}

t.test("only voters can read a secret, and plain text is refused", async (t) => {
  const { log, state, password } = await cluster();
  t.notOk(JSON.stringify([state.cluster, [...state.fencing.values()]]).includes("hunter2"));
  t.match(state.cluster, { caKey: /^sealed:/ });
  t.equal(password("n1"), "hunter2");
  t.throws(() => password("n2"), errorWith("secrets-locked", "n2", "is not a voter, and only voters can read"));
  t.match(log.refused({ type: "fencing.set", nodeId: "n2", device: bmc }), { kind: "conflict" });
  log.ok({ type: "fencing.set", nodeId: "n2", device: sealDevice(state, "n2", bmc) });
});

t.test("a new voter gets the key, and the key is rotated when a voter is demoted", async (t) => {
  const { state, vault, vote, look, password } = await cluster();
  vote(3);
  await look();
  t.same(["n1", "n2", "n3"].map(password), ["hunter2", "hunter2", "hunter2"]);
  const before = vault("n3").requireKey(state);
  vote(2);
  await look();
  t.same(["n1", "n2"].map(password), ["hunter2", "hunter2"]);
  t.throws(() => password("n3"), /is not a voter/);
  t.not(state.cluster?.keyring?.publicKey, before.publicKey);
  t.same(Object.keys(state.cluster?.keyring?.copies ?? {}), ["n1", "n2"]);
});

t.test("a leader that has lost its key hands over to one that has it, and gets it again", async (t) => {
  const { state, vault, tell, look, password, handedTo, vote } = await cluster(2);
  vault("n1").own = newKeyPair();
  tell("n1");
  await look("n1");
  t.same(handedTo, [[2]]);
  t.throws(() => password("n1"), /does not have the decryption key/);
  await look("n2");
  t.equal(password("n1"), "hunter2");

  for (const id of ["n1", "n2"]) {
    vault(id).own = newKeyPair();
    tell(id);
  }
  vote(2);
  t.match(secretsFindings(state), [{ code: "secrets", severity: "error" }], "nobody has it: an operator must know");
});

t.test("the key is not rotated until the only voter has reported its public key, as after a restore", async (t) => {
  const { log, state, look, password, tell, vault, vote } = await cluster(2);
  const { info, ...row } = state.nodes.get("n1")!;
  state.write({ table: "nodes", key: "n1", row: { ...row, info: null } });
  vote(1);
  await look();
  t.equal(password("n1"), "hunter2");
  const nobody = buildResealCommand(state, (secret) => vault("n1").open(state, secret), new Map(), "test");
  t.match(log.refused(nobody), { kind: "conflict" });
  state.write({ table: "nodes", key: "n1", row: { ...row, info } });
  tell("n1");
  await look();
  t.same(Object.keys(state.cluster?.keyring?.copies ?? {}), ["n1"]);
  t.equal(password("n1"), "hunter2");
});

t.test("a password that is set while all secrets are being resealed is not lost", async (t) => {
  const { log, state, vault, look, password } = await cluster();
  const holders = new Map([["n1", vault("n1").own.publicKey]]);
  const late = buildResealCommand(state, (secret) => vault("n1").open(state, secret), holders, "test");
  log.ok({ type: "fencing.set", nodeId: "n3", device: sealDevice(state, "n3", { ...bmc, secrets: { password: "newer" } }) });
  t.match(log.refused(late), { kind: "conflict" });
  log.ok({ type: "fencing.set", nodeId: "n2", device: sealDevice(state, "n2", bmc) });
  t.match(log.refused({ ...late, revision: state.index }), { kind: "conflict" }, "nor one of which it knows nothing");
  await look();
  t.equal(password("n1"), "newer");
});

t.test("the recovery key opens secrets that no voter can, until it is replaced", async (t) => {
  const { log, state, vault, look, vote } = await cluster(2);
  const recovery = newRecoveryKey();
  t.match(recovery.text, /^(?:[0-9a-f]{8}-){7}[0-9a-f]{8}$/);
  const set = (publicKey: string): void => {
    log.ok(buildRecoveryKeyCommand(state, vault("n1"), publicKey));
  };
  set(recovery.publicKey);
  t.same(openRecovery(state.cluster!, ` ${recovery.text.toUpperCase().replaceAll("-", " ")}\n`), vault("n1").requireKey(state));
  vote(1);
  await look();
  t.same(openRecovery(state.cluster!, recovery.text), vault("n1").requireKey(state), "also after the key was replaced");
  t.throws(() => openRecovery(state.cluster!, recovery.text.slice(1)), /expected 64 hexadecimal digits/);
  set(newRecoveryKey().publicKey);
  t.throws(() => openRecovery(state.cluster!, recovery.text), /does not match/);
});

t.test("password hashes and the secrets of the identity provider and alert receivers are sealed too", async (t) => {
  const { log, state, vault, vote, look } = await cluster();
  const seal = (place: string, text: string): string => sealSecret(state.cluster, { place, text });
  log.ok({ type: "user.create", id: "ann", name: "ann", description: "", grants: { role: "admin" } });
  const set = (hash: string) => ({ type: "user.set-password", userId: "ann", hash }) as const;
  t.match(log.refused(set("$argon2id$…")), { kind: "conflict" });
  log.ok(set(seal(passwordSecretPath("ann"), "$argon2id$…")));
  log.ok({ type: "user.create", id: "bob", name: "bob", description: "", grants: {} });
  const ifRevision = state.users.get("bob")!.revision;
  const enable = (secret: string): Command => ({
    type: "user.enable-totp",
    userId: "bob",
    ifRevision,
    totp: { secret, lastStep: 0, recoveryHashes: [] },
    keepSession: null,
  });
  t.match(log.refused(enable("TOTPSECRET")), { kind: "conflict" });
  log.ok(enable(seal(totpSecretPath("bob"), "TOTPSECRET")));
  const provider = { issuer: "https://id.example.org", clientId: "roost", scope: "openid", nameClaim: "email", rules: [] };
  t.match(log.refused({ type: "provider.set", provider: { ...provider, secret: "hunter3" } }), { kind: "conflict" });
  log.ok({ type: "provider.set", provider: { ...provider, secret: seal(PROVIDER_SECRET, "hunter3") } });
  const hook = { name: "ops", by: { kind: "webhook", host: "x.org" }, least: "error", repeatMs: 0 } as const;
  t.match(log.refused(createResource("receiver", { ...hook, secret: "https://x.org/hunter4" })), { kind: "conflict" });
  log.ok(createResource("receiver", { ...hook, secret: seal(receiverSecretPath("ops"), "https://x.org/hunter4") }));
  // The key is replaced as a node ceases to vote.
  vote(2);
  await look();
  vote(1);
  await look();
  const open = (place: string, text = ""): string => vault("n1").open(state, { place, text });
  t.equal(open(passwordSecretPath("ann"), state.users.get("ann")?.passwordHash), "$argon2id$…");
  const totp = { place: totpSecretPath("bob"), text: state.users.get("bob")?.totp?.secret ?? "" };
  t.equal(vault("n1").open(state, totp), "TOTPSECRET");
  t.throws(() => vault("n2").open(state, totp), "a non-voter cannot read it");
  t.equal(open(PROVIDER_SECRET, state.provider.get("self")?.secret), "hunter3");
  t.equal(open(receiverSecretPath("ops"), state.receivers.get("ops")?.secret), "https://x.org/hunter4");
});

t.test("a voter that was restored with a new node key keeps its copy, although its row still has the old key", async (t) => {
  const { log, look, password } = await cluster();
  log.hello("n1", { publicKey: newKeyPair().publicKey });
  await look();
  t.equal(password("n1"), "hunter2");
});
