/** How the CLI and the web UI describe instances, and the actions on them that cannot be undone. */
import type { CloudInstance__Output } from "../../gen/roost/v1/vm.ts";
import { formatRate } from "../pricing/money.ts";

export const TERMINATE_WARNING =
  "Their disks will be deleted. If the cluster's state was restored from a backup, they may belong to VMs that it has forgotten.";

export const ABANDON_WARNING =
  "The VMs will stop, and get new disks at their next start. Check in the cloud that their instances are gone. If one still exists, its VM can run twice. Adopted VMs are only forgotten, and stay in their cloud as they are.";

/** `aws, i-0abc, t3.small, 0.0228 per hour` */
export function formatInstance(instance: CloudInstance__Output | null): string {
  if (instance === null) return "";
  const { cloud, id, type, costPerHour } = instance;
  return [cloud, id, type, costPerHour === 0 ? "" : `${formatRate(costPerHour)} per hour`].filter((part) => part !== "").join(", ");
}
