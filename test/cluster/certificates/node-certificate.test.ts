/** Which CAs a node trusts, and which certificate its API shows, while the cluster's CA is replaced. */
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { resolveConfig } from "../../../src/model/node/config.ts";
import { newSecret } from "../../../src/base/ids.ts";
import { newKeyPair } from "../../../src/base/crypto/sealed-box.ts";
import type { TlsIdentity } from "../../../src/base/rpc/rpc.ts";
import {
  type Ca,
  buildChain,
  createCa,
  createKeyAndRequest,
  fingerprint,
  fingerprints,
  issueCertificate,
  issuerFingerprint,
} from "../../../src/cluster/certificates/ca.ts";
import { bootstrapCluster } from "../../../src/cluster/joining/bootstrap.ts";
import { loadIdentity, saveIdentity } from "../../../src/cluster/joining/identity.ts";
import { NodeCertificate } from "../../../src/cluster/certificates/node-certificate.ts";
import { testCluster } from "../../support/api/cluster.ts";

t.test("both CAs are trusted until the end, and users see the old certificate until then", async (t) => {
  const data = await mkdtemp(join(tmpdir(), "roost-own-"));
  t.teardown(() => rm(data, { recursive: true, force: true }));
  const config = resolveConfig({ env: {}, flags: { data, name: "n1", listen: "127.0.0.1:7710" } }).values;
  const identity = await bootstrapCluster(config, null, Date.now(), { keyOf: () => Promise.resolve(newKeyPair()) });
  await saveIdentity(data, identity);
  const signedBy = async (ca: Ca): Promise<TlsIdentity> => {
    const { keyPem, requestPem } = await createKeyAndRequest();
    const subject = { kind: "node" as const, nodeId: identity.nodeId };
    const cert = await issueCertificate(ca, requestPem, { subject, nowMs: Date.now(), ttlMs: 3_600_000, serial: newSecret(16) });
    return { ca: ca.certificatePem, cert: buildChain(cert, ca.certificatePem), key: keyPem };
  };
  const own = new NodeCertificate(data, identity);
  const old = identity.tls.ca;
  const next = await createCa({ clusterId: identity.clusterId, nowMs: Date.now(), serial: newSecret(16) });
  const oldMark = fingerprint(old);
  const nextMark = fingerprint(next.certificatePem);
  const before = { ...(await testCluster()).store.view().cluster!, caCertificate: old };

  await own.replace(null, { ...before, nextCa: { certificate: next.certificatePem, key: "" } });
  t.same(fingerprints(own.tls.ca), [oldMark, nextMark]);
  const issuing = { ...before, caCertificate: next.certificatePem, formerCa: old };
  await own.replace(await signedBy(next), issuing);
  t.same([issuerFingerprint(own.tls), issuerFingerprint(own.served)], [nextMark, oldMark]);
  const again = new NodeCertificate(data, (await loadIdentity(data))!);
  t.same([issuerFingerprint(again.tls), issuerFingerprint(again.served)], [nextMark, oldMark], "after a restart, too");
  await own.replace(null, before);
  t.ok(fingerprints(own.tls.ca).includes(nextMark), "a state that is behind takes away no CA that the node needs to hear more");
  await own.replace(null, { ...before, caCertificate: next.certificatePem });
  t.same([fingerprints(own.tls.ca), issuerFingerprint(own.served)], [[nextMark], nextMark]);
});
