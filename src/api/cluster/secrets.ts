/** CA rotation and the recovery key. */
import { conflict, denied, precondition, unavailable } from "../../base/errors.ts";
import { createCa } from "../../cluster/certificates/ca.ts";
import { getCaRotation, buildCaIssueCommand } from "../../controllers/cluster/ca-rotation.ts";
import { newRecoveryKey, openRecovery } from "../../cluster/secrets/recovery-key.ts";
import { buildRecoveryKeyCommand, wrapClusterKey, sealSecret } from "../../cluster/secrets/vault.ts";
import type { Cluster } from "../../model/cluster/cluster.ts";
import { type Keyring, NEXT_CA_KEY } from "../../model/cluster/keyring.ts";
import type { View } from "../../model/view.ts";
import type { Sent } from "../../gen/message.ts";
import type { CaRotation } from "../../gen/roost/v1/cluster.ts";
import { type ApiHandlers, type CallContext, findCachedResult, propose, readState } from "../context.ts";
import { isHostRoot } from "../auth/authenticate.ts";
import { listNodes } from "../../model/node/choose.ts";

export const secretsMethods: ApiHandlers<"ClusterService", "RotateCa" | "CreateRecoveryKey" | "ConfirmRecoveryKey" | "UseRecoveryKey"> = {
  async RotateCa({ finish, requestId }, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const { cluster } = requireKeyring(view);
    const change = getCaRotation(view);
    if (findCachedResult(context, view, requestId) !== null) return { rotation: toCaChange(view) };
    if (!finish) {
      if (change === null) await beginRotation(context, cluster, requestId);
    } else if (change === null) {
      throw precondition("no-ca-rotation", "no CA rotation is in progress", "start one with `roost cluster rotate-ca`");
    } else if (change.phase === "trust") {
      const command = buildCaIssueCommand(view, context.vault);
      if (command !== null) await propose(context, command, requestId);
    } else {
      const without = change.missing.map(({ id }) => id);
      // The caller would be cut off from their own cluster.
      if (without.includes(context.nodeId))
        throw unavailable("certificate-not-reissued", "this node does not have a certificate from the new CA yet", "try again in a moment");
      const voters = listNodes(view.nodes.values(), { state: "member", role: "voter" });
      if (2 * voters.filter(({ id }) => !without.includes(id)).length <= voters.length)
        throw unavailable(
          "certificate-not-reissued",
          "too few voters for a quorum have a certificate from the new CA",
          "try again in a moment",
        );
      await propose(context, { type: "ca.end", certificate: cluster.caCertificate, without }, requestId);
    }
    return { rotation: toCaChange(context.store.view()) };
  },

  async CreateRecoveryKey({ requestId, currentKey }, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    if (findCachedResult(context, view, requestId) !== null) {
      const hint = "create another with `roost cluster recovery-key create`";
      throw conflict("secret-already-shown", "this request already replaced the recovery key, which is shown only once", hint);
    }
    const { cluster } = requireKeyring(view);
    context.vault.requireKey(view);
    authorizeReplacement(context, cluster, currentKey);
    const recovery = newRecoveryKey();
    await propose(context, buildRecoveryKeyCommand(view, context.vault, recovery.publicKey), requestId);
    return { recoveryKey: recovery.text };
  },

  async ConfirmRecoveryKey({ recoveryKey, requestId }, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const { cluster, keyring } = requireKeyring(view);
    openRecovery(cluster, recoveryKey);
    await propose(context, { type: "secrets.confirm-recovery", recoveryKey: keyring.recovery!.publicKey }, requestId);
    return {};
  },

  async UseRecoveryKey({ recoveryKey, requestId }, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const { cluster, keyring } = requireKeyring(view);
    const key = openRecovery(cluster, recoveryKey);
    const holders = [...view.nodes.values()].filter(({ role, info }) => role === "voter" && info?.publicKey !== undefined);
    const copies = holders.map(({ id, info }) => [id, wrapClusterKey(info?.publicKey ?? "", key, cluster.id)] as const);
    await propose(context, { type: "secrets.share", publicKey: keyring.publicKey, copies: Object.fromEntries(copies) }, requestId);
    return { nodes: holders.map(({ name }) => name).toSorted() };
  },
};

/** A recovery key and a backup together reveal the CA key, so the admin role alone is not enough to get a recovery key. */
function authorizeReplacement({ identity }: CallContext, cluster: Cluster, currentKey: string): void {
  if (isHostRoot(identity)) return;
  const asRoot = "run `roost cluster recovery-key create` as root on a voter";
  if (cluster.keyring?.recovery === undefined)
    throw denied("root-required", "only root on a voter can create the first recovery key", asRoot);
  if (currentKey === "") {
    const hint = `pass the current key with \`--current-key-file FILE\`, or ${asRoot}`;
    throw denied("recovery-key-required", "replacing the recovery key requires the current recovery key, or root on a voter", hint);
  }
  openRecovery(cluster, currentKey);
}

async function beginRotation(context: CallContext, cluster: Cluster, requestId: string): Promise<void> {
  const ca = await createCa({ clusterId: cluster.id, nowMs: context.nowMs(), serial: context.newSecret(16) });
  const key = sealSecret(cluster, { place: NEXT_CA_KEY, text: ca.keyPem });
  await propose(context, { type: "ca.rotate", certificate: ca.certificatePem, key }, requestId);
}

export function toCaChange(view: View): Sent<CaRotation> | null {
  const change = getCaRotation(view);
  return change === null ? null : { phase: change.phase, pendingNodes: change.missing.map(({ name }) => name) };
}

function requireKeyring(view: View): { cluster: Cluster; keyring: Keyring } {
  const { cluster } = view;
  if (cluster?.keyring !== undefined) return { cluster, keyring: cluster.keyring };
  throw unavailable("secrets-not-encrypted", "the cluster's secrets are not encrypted yet", "try again in a few seconds");
}
