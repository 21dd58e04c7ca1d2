/** Words what a caller was refused. They have typed a command or pressed a button, and do not know the API's names. */
import { spellKind } from "../../base/text/words.ts";

/** The verbs whose `-ing` form is irregular, or that mean something else to a user. */
const GERUNDS: Readonly<Record<string, string>> = {
  get: "viewing",
  set: "changing",
  stop: "stopping",
  run: "running",
  scan: "scanning",
  plan: "planning",
  init: "setting up",
  undelete: "restoring",
  rollback: "rolling back to",
  shutdown: "shutting down",
  cancel: "cancelling",
  connect: "connecting to",
};

/** The methods whose name is not a verb and its object. */
const PHRASES: Readonly<Record<string, string>> = {
  Diagnose: "diagnosing the cluster",
  Repair: "repairing the cluster",
  WhatIf: "running a what-if",
  FailOverVm: "failing over a VM",
  TakeOverPool: "taking over a pool",
  ExecGuest: "running a command in a guest",
  DryRun: "a dry run",
  RunBulk: "acting on several VMs",
  GetHa: "viewing the HA status",
};

/** A cluster has only one of these. */
const SINGLETON = /^(cluster|storage|trash|status|provider|recovery|retention|rebalance|reboot|upgrade|raft log|log|.*CA)$/;
const UNCOUNTED = /([^su]s|HA|TOTP|fencing|usage|garbage|protection|activity|history)$/;

/** `SetVm` is `changing a VM`. Any other name, such as a command's type, is `this action`. */
export function describeAction(method: string): string {
  if (Object.hasOwn(PHRASES, method)) return PHRASES[method]!;
  const [verb = "", ...words] = method.split(/(?=[A-Z])/).map((word) => word.toLowerCase());
  if (words.length === 0) return "this action";
  const noun = spellKind(words.join("-")).replace(/\b(ca|ha|totp)\b/, (word) => word.toUpperCase());
  const article = SINGLETON.test(noun) ? "the " : UNCOUNTED.test(noun) ? "" : /^[aeio]/.test(noun) ? "an " : "a ";
  return `${GERUNDS[verb] ?? `${verb.replace(/e$/, "")}ing`} ${article}${noun}`;
}
