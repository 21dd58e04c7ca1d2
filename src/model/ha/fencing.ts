/** Power fencing configuration and progress. Stored apart from the node row, which is copied into histories and exports. */
import { flag, type Infer, number, object, record, text, wholeNumber } from "../../base/schema.ts";
import type { Violation } from "../../base/errors.ts";
import { formatDurationExact } from "../../base/units.ts";
import type { Text } from "../messages/message.ts";
import { parseSealed } from "../cluster/keyring.ts";

/** A node's fence device, as configured by an operator. */
export type FenceDevice = Infer<typeof fenceDeviceSchema>;
export const fenceDeviceSchema = object({
  /** Unique among the node's devices. */
  name: text,
  /** All devices of a level must be off at the same time, such as two power supplies. If one of them is not, the next level is tried. */
  level: wholeNumber,
  /** `redfish`, or a program that follows the contract of fence-agents, such as `fence_ipmilan`. */
  agent: text,
  options: record(text),
  /** Sealed options (src/model/cluster/keyring.ts). They never appear in responses, logs, events or exports. */
  secrets: record(text),
  /** How long the device may take to report power off. */
  timeoutMs: number,
});

/** A device that has failed its periodic test (src/agent/ha/fence-monitor.ts). */
export type FenceFailure = Infer<typeof fenceFailureSchema>;
export const fenceFailureSchema = object({
  device: text,
  /** May contain the device's address, so it is not for tenants. */
  reason: text,
  /** It reported that the power was off while its node was responding, so that report proves nothing. */
  isWrongMachine: flag,
});

export interface Fencing {
  nodeId: string;
  /** By level, then name. */
  devices: FenceDevice[];
  failures?: FenceFailure[];
  /** The current or most recent attempt. */
  attempt: FenceAttempt | null;
  /** Raft index of the last change of this row. */
  revision: number;
}

/** `cancelled`: the node responded again, or no VM is waiting for it any longer. Only `done` is a proof. */
export type FenceAttemptState = "open" | "done" | "failed" | "cancelled";

/** An attempt to power off a node. It is committed before any action, so that a new leader can resume it (docs/design/failover.md). */
export interface FenceAttempt {
  /** Raft index of the command that began it. */
  id: number;
  state: FenceAttemptState;
  /** True if the leader started it automatically. An attempt requested by `actor` gets only one round through the available nodes. */
  auto: boolean;
  actor: string;
  why: string;
  /** Wall clock, ms. */
  beganAtMs: number;
  /** `tries`: the total so far. `round`: the current round. `tried`: the nodes that have tried in this round. */
  tries: number;
  round: number;
  tried: string[];
  /** The try in progress; null between tries. */
  current: { number: number; executorId: string; term: number } | null;
  /** The last few failures and the result, for display. */
  steps: FenceStep[];
}

export interface FenceStep {
  atMs: number;
  /** The node that tried; null if the step concerns no node. */
  nodeId: string | null;
  text: Text;
}

export const FENCING_LIMITS = {
  devices: 8,
  levels: 9,
  options: 64,
  optionLength: 16_384,
  steps: 16,
  stepLength: 500,
  timeoutMinMs: 500,
  timeoutMaxMs: 300_000,
  timeoutDefaultMs: 30_000,
} as const;

/** An upper bound on how much sealing grows a long value. */
const SEALED_SIZE_FACTOR = 2;

/** Redfish is built into roost. Every other agent is a program. */
export const REDFISH = "redfish";

const AGENT_PATTERN = /^fence_[a-z0-9][a-z0-9_]{0,40}$/;
const OPTION_PATTERN = /^[A-Za-z][A-Za-z0-9_-]{0,63}$/;
/** Matches fence agent options that hold secrets (passwords, an SNMP community, IPMI's key), but not `identity_file`, which is only a path. */
const SECRET_PATTERN = /pass|secret|token|community|hexadecimal.kg/i;
/** Options that roost sets itself. */
const RESERVED_OPTIONS = new Set(["action", "option"]);

export function isSecretOption(name: string): boolean {
  // This includes `password_script`, which names a program that would be run as root.
  return SECRET_PATTERN.test(name);
}

/** Validates everything that can be checked without running the fence agent. */
export function validateFenceDevice(device: FenceDevice): Violation[] {
  const violations: Violation[] = [];
  const { name, level, agent, options, secrets, timeoutMs } = device;
  if (!/^[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?$/.test(name))
    violations.push({
      field: "device",
      message: "expected 1 to 63 lowercase letters, digits or dashes, not starting or ending with a dash",
    });
  if (!Number.isInteger(level) || level < 1 || level > FENCING_LIMITS.levels)
    violations.push({ field: "level", message: `expected 1 to ${FENCING_LIMITS.levels}` });
  if (agent !== REDFISH && !AGENT_PATTERN.test(agent))
    violations.push({
      field: "agent",
      message: `expected redfish or the name of a fence agent such as fence_ipmilan, not ${JSON.stringify(agent)}`,
    });
  if (timeoutMs < FENCING_LIMITS.timeoutMinMs || timeoutMs > FENCING_LIMITS.timeoutMaxMs)
    violations.push({
      field: "timeout_ms",
      message: `expected a duration from ${formatDurationExact(FENCING_LIMITS.timeoutMinMs)} to ${formatDurationExact(FENCING_LIMITS.timeoutMaxMs)}`,
    });
  const all = [...Object.entries(options), ...Object.entries(secrets)];
  if (all.length > FENCING_LIMITS.options)
    violations.push({ field: "options", message: `expected at most ${FENCING_LIMITS.options} options` });
  for (const [key, value] of all) {
    const field = `options.${key.slice(0, 64)}`;
    if (!OPTION_PATTERN.test(key))
      violations.push({ field, message: "option names can only contain letters, digits, dashes and underscores" });
    else if (RESERVED_OPTIONS.has(key)) violations.push({ field, message: "this option is set by roost and cannot be overridden" });
    else if (key.endsWith("_script")) violations.push({ field, message: "options that run a script on the node are not supported" });
    else if (value.length > FENCING_LIMITS.optionLength * (parseSealed(value) === null ? 1 : SEALED_SIZE_FACTOR))
      violations.push({ field, message: `expected at most ${FENCING_LIMITS.optionLength} characters` });
    // Fence agents read one option per line.
    else if (/[\0\r\n]/.test(value) && agent !== REDFISH) violations.push({ field, message: "expected a single line" });
  }
  for (const key of Object.keys(options)) {
    if (Object.hasOwn(secrets, key))
      violations.push({ field: `options.${key}`, message: "is set both as an option and as a secret; remove one of them" });
    else if (isSecretOption(key) && !key.endsWith("_script"))
      violations.push({
        field: `options.${key}`,
        message: "pass this secret with `--secret-file`, because other users can see command lines",
      });
  }
  return violations;
}

/** True if the node has a level on which no device is known to fail. */
export function hasWorkingLevel(fencing: Fencing | undefined): boolean {
  const { devices = [], failures = [] } = fencing ?? {};
  const failing = devices.filter(({ name }) => failures.some(({ device }) => device === name));
  return devices.some(({ level }) => failing.every((device) => device.level !== level));
}

/** Set if the device has reported that the power was off while its node was responding. */
export function findWrongMachine(fencing: Fencing | undefined, name: string): FenceFailure | undefined {
  return fencing?.failures?.find(({ device, isWrongMachine }) => isWrongMachine && device === name);
}

/** A fencing attempt that may still switch the node off. */
export function findOpenAttempt(fencing: Fencing | undefined): FenceAttempt | null {
  return fencing?.attempt?.state === "open" ? fencing.attempt : null;
}
