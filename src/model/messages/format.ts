/** Turns stored messages into English. Appliers may use this to word an error, but must never store the result or branch on it. */
import { ACCESS_MESSAGES } from "./access.ts";
import { BACKUP_MESSAGES } from "./backup.ts";
import { CLOUD_MESSAGES } from "./cloud.ts";
import { CLUSTER_MESSAGES } from "./cluster.ts";
import { COMMON_MESSAGES } from "./common.ts";
import type { Text } from "./message.ts";
import { NETWORK_MESSAGES } from "./network.ts";
import { NODE_MESSAGES } from "./node.ts";
import { RECOVERY_MESSAGES } from "./recovery.ts";
import { RETENTION_MESSAGES } from "./retention.ts";
import { SERVICE_MESSAGES } from "./service.ts";
import { STORAGE_MESSAGES } from "./storage.ts";
import { TASK_MESSAGES } from "./task.ts";
import { VM_MESSAGES } from "./vm.ts";
import type { PendingReason } from "../vm/vm.ts";

export const MESSAGES = {
  ...ACCESS_MESSAGES,
  ...BACKUP_MESSAGES,
  ...CLOUD_MESSAGES,
  ...CLUSTER_MESSAGES,
  ...COMMON_MESSAGES,
  ...NETWORK_MESSAGES,
  ...NODE_MESSAGES,
  ...RECOVERY_MESSAGES,
  ...RETENTION_MESSAGES,
  ...SERVICE_MESSAGES,
  ...STORAGE_MESSAGES,
  ...TASK_MESSAGES,
  ...VM_MESSAGES,
};

/** An absent text is empty. */
export function formatText(text: Text | null | undefined): string {
  if (typeof text !== "object" || text === null) return text ?? "";
  const values = Object.fromEntries(Object.entries(text.values ?? {}).map(([name, value]) => [name, formatValue(value)]));
  return (MESSAGES[text.code] as (values: object) => string)(values);
}

export function formatPendingReasons(reasons: readonly PendingReason<Text>[]): PendingReason[] {
  return reasons.map((reason) => ({ ...reason, detail: formatText(reason.detail) }));
}

function formatValue(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(formatValue);
  return typeof value === "object" && value !== null && "code" in value ? formatText(value as Text) : value;
}
