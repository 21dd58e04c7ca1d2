/** Only a node that can read the CA key can prove that the cluster was recovered. */
import t from "tap";
import { newSecret } from "../../../src/base/ids.ts";
import { newKeyPair } from "../../../src/base/crypto/sealed-box.ts";
import { createCa } from "../../../src/cluster/certificates/ca.ts";
import { signGeneration, whenProofAvailable } from "../../../src/cluster/secrets/proofs.ts";
import { wrapClusterKey, newKeyring, sealSecret, Vault } from "../../../src/cluster/secrets/vault.ts";
import { CA_KEY } from "../../../src/model/cluster/keyring.ts";
import { verifyGenerationProof } from "../../../src/raft/transport/generation.ts";
import { MemoryStore } from "../../support/cluster/memory-store.ts";
import { CommandLog } from "../../state/log.ts";
import { createToken } from "../../support/cluster/commands.ts";

t.test("a voter can prove the generation and a worker cannot, and no proof exists before the first recovery", async (t) => {
  const { state } = CommandLog.withNodes(2);
  const [voter, worker] = ["n1", "n2"].map((id) => new Vault(id, newKeyPair())) as [Vault, Vault];
  const ca = await newCa();
  const other = await newCa();
  const { keyring } = newKeyring("c", new Map([["n1", voter.own.publicKey]]), undefined);
  const caKey = sealSecret({ keyring }, { place: CA_KEY, text: ca.keyPem });
  const inGeneration = (generation: number): void =>
    state.write({
      table: "cluster",
      key: "self",
      row: { ...state.cluster!, generation, caCertificate: ca.certificatePem, caKey, keyring },
    });

  inGeneration(1);
  t.equal(signGeneration(state, voter), undefined);
  inGeneration(7);
  t.equal(signGeneration(state, worker), undefined);
  const proof = signGeneration(state, voter) ?? "";
  t.ok(verifyGenerationProof(7, proof, ca.certificatePem));
  t.ok(verifyGenerationProof(7, proof, other.certificatePem + ca.certificatePem), "while the CA is replaced, two are trusted");
  t.notOk(verifyGenerationProof(99, proof, ca.certificatePem), "of another generation");
  t.notOk(verifyGenerationProof(7, proof, other.certificatePem), "of another cluster");
  for (const wrong of ["", "?", proof.slice(4)]) t.notOk(verifyGenerationProof(7, wrong, ca.certificatePem));
});

t.test("a node that receives the key while it is running can prove the generation from then on", async (t) => {
  const { state } = CommandLog.withNodes(1);
  const ca = await newCa();
  const vault = new Vault("n1", newKeyPair());
  const store = new MemoryStore("n1", state);
  const told: string[] = [];
  t.teardown(whenProofAvailable(store, vault, (proof) => void told.push(proof)));
  const { pair, keyring } = newKeyring("c", new Map(), undefined);
  const caKey = sealSecret({ keyring }, { place: CA_KEY, text: ca.keyPem });
  state.write({
    table: "cluster",
    key: "self",
    row: { ...state.cluster!, generation: 7, caCertificate: ca.certificatePem, caKey, keyring },
  });
  await store.propose(createToken("t1"), { actor: "test" });
  t.same(told, []);
  const copies = { n1: wrapClusterKey(vault.own.publicKey, pair, "c") };
  await store.propose({ type: "secrets.share", publicKey: keyring.publicKey, copies }, { actor: "leader" });
  await store.propose(createToken("t2"), { actor: "test" });
  t.equal(told.length, 1);
  t.ok(verifyGenerationProof(7, told[0] ?? "", ca.certificatePem));
});

function newCa() {
  return createCa({ clusterId: "c", nowMs: Date.now(), serial: newSecret(16) });
}
