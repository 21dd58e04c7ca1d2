/**
 * Findings about keys that roost generates and shows once. Printing one proves nothing: the response may have been lost, or the window closed.
 * So a key counts as lost until someone has presented it again. Tokens and passwords are not listed, because nothing depends on one that
 * nobody has. Pure.
 */
import { formatList } from "../../base/text/words.ts";
import type { Finding } from "./finding.ts";
import { isRecoveryKeyConfirmed } from "../cluster/cluster.ts";
import { sortedRows } from "../resource.ts";
import type { View } from "../view.ts";
import { hasStateBackupDestination } from "../cluster/state-backup.ts";

const CREATE_RECOVERY_KEY = "run `roost cluster recovery-key create` as root on a voter";

function report(code: Finding["code"], subject: string, what: string, todo: string): Finding {
  return { code, severity: "warning", where: "cluster", subject, what, do: todo };
}

export function recoveryKeyFindings(view: View): Finding[] {
  const { cluster } = view;
  if (cluster?.keyring?.recovery === undefined) return hasStateBackupDestination(view) ? missingKeyFindings(view) : [];
  if (isRecoveryKeyConfirmed(cluster)) return [];
  const what = "nobody has proved that they saved it; without it, a state backup cannot be restored on new hosts";
  const todo = `enter your saved copy with \`roost cluster recovery-key confirm\`; if you have none, ${CREATE_RECOVERY_KEY}`;
  // No backup of a VM needs it.
  return [{ ...report("key-unconfirmed", "recovery key", what, todo), scope: { vmIds: [] } }];
}

/** A cluster that was created in the foreground has none, because it would have been printed to a log. */
function missingKeyFindings({ cluster }: View): Finding[] {
  if (cluster?.keyring === undefined || cluster.keyring.recovery !== undefined) return [];
  const what = "there is no recovery key, so a state backup cannot be restored on new hosts";
  return [report("no-recovery-key", "recovery key", what, CREATE_RECOVERY_KEY)];
}

export function storeKeyFindings(view: View): Finding[] {
  return sortedRows(view.backupStores).flatMap(({ name, keyUnconfirmed }): Finding | [] => {
    if (keyUnconfirmed !== true) return [];
    const what =
      "nobody has proved that they saved it; without it or the recovery key, the backups cannot be restored if the cluster is lost";
    const todo = `enter your saved copy with \`roost backup store confirm-key ${name}\`; if you have none, get it with \`roost backup store show-key ${name}\``;
    return { ...report("key-unconfirmed", `key of backup store ${name}`, what, todo), about: { kind: "backup-store", name } };
  });
}

/** Keys whose loss destroys nothing yet. They raise no alert. */
export function keyHints(view: View): Finding[] {
  return [...(hasStateBackupDestination(view) ? [] : missingKeyFindings(view)), ...peerKeyFindings(view)];
}

/** A handshake proves that a peer has its key. */
function peerKeyFindings(view: View): Finding[] {
  const names = sortedRows(view.vpnPeers).flatMap(({ name, publicKey, provenKey }) => (provenKey === publicKey ? [] : name));
  if (names.length === 0) return [];
  const what = `${names.length === 1 ? "VPN peer" : "VPN peers"} ${formatList(names.toSorted())} never connected`;
  const todo = "if a configuration was lost, replace it with `roost vpn peer delete NAME` and `roost vpn peer create NAME`";
  return [{ ...report("key-unconfirmed", "key of a VPN peer", what, todo), item: "vpn-peer" }];
}
