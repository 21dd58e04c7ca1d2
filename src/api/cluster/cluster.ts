/** The cluster as a whole: joining, tokens, settings, certificates, events, failovers. */
import { setImmediate } from "node:timers/promises";
import { conflict, invalid, notFound, precondition, throwIfInvalid, type Violation } from "../../base/errors.ts";
import { createConstrainedCa, expiresAtMs, fingerprint, issueCertificate, USER_TTL_MS } from "../../cluster/certificates/ca.ts";
import { certificateFindings } from "../../cluster/certificates/renewal.ts";
import { secretsFindings } from "../../controllers/cluster/secrets.ts";
import { subjectAltNames } from "../../cluster/certificates/signing.ts";
import { formatToken, encodeSecret } from "../../cluster/joining/tokens.ts";
import { isRecoveryKeyConfirmed, type TokenScope, trustedCas } from "../../model/cluster/cluster.ts";
import { didYouMean } from "../../base/text/suggest.ts";
import { hashSecret, MIN_DESTRUCTIVE_PREFIX } from "../../base/ids.ts";
import { formatDuration, HOUR_MS } from "../../base/units.ts";
import { latestStateBackup } from "../../model/cluster/state-backup.ts";
import { checkElectionTiming, checkWatchdogTiming, electionBudgetMs, maxWatchdogTimeoutMs } from "../../model/ha/timing.ts";
import { isValidName, NAME_RULE } from "../../model/vm/validator.ts";
import { parseSetting } from "../../model/parse-settings.ts";
import {
  findSettingsConflict,
  isUnsettable,
  resolveSettings,
  SETTING_KEYS,
  resolveProfile,
  SETTING_PROFILES,
  SETTING_RULES,
  type SettingKey,
  type Settings,
  validateVdcSetting,
} from "../../model/settings.ts";
import { parseLimitKey, parseLimit } from "../../model/task/limit-settings.ts";
import { describeShortfall, getToleranceGoal } from "../../model/placement/tolerance.ts";
import { checkTolerance } from "../../scheduler/tolerance/tolerance.ts";
import { PROGRAM_LEVEL } from "../../state/feature-levels.ts";
import { findNodeProblem } from "../../model/node/node.ts";
import { lacksVoters } from "../../model/cluster/membership.ts";
import type { View } from "../../model/view.ts";
import type { Setting as SettingMessage, StateBackup, SetSettingRequest__Output } from "../../gen/roost/v1/cluster.ts";
import type { Command } from "../../state/commands.ts";
import { rebootMethods } from "./reboot.ts";
import { powerMethods, toOwnShutdown } from "./shutdown.ts";
import { listOutdatedNodes } from "../../model/upgrade/switch.ts";
import { listEndpoints, requireCluster } from "../lookup.ts";
import { actorName } from "../auth/authenticate.ts";
import { certificateSubject, computeExpiryMs } from "../auth/user-admin.ts";
import { type ApiHandlers, type CallContext, propose, proposeOnce, readState, serveRead, timeLeftMs } from "../context.ts";
import { rejectApiToken, requireStrongAuth } from "../auth/authorize.ts";
import { toFailover, toLimit, toSetting, toToken } from "../messages/convert.ts";
import { toEvent } from "../messages/events.ts";
import { isEventVisible } from "../auth/vdc-scope.ts";
import { watchEvents } from "../watch.ts";
import { secretsMethods, toCaChange } from "./secrets.ts";
import { QUORUM_TIMEOUT_MS, stateMethods } from "./state.ts";
import { nextUnackedRevision } from "./subscription.ts";
import { VOTER_NAME } from "../../base/rpc/rpc.ts";
import { formatProblemTitle } from "../../model/health/alert.ts";
import { withoutCanaries } from "../../model/self-test/canaries.ts";
import { nodeName } from "../../model/node/name.ts";
import { listAlarms } from "../../model/health/alarms.ts";
import { toHaPause } from "../ha/pause.ts";
import { parseKeyLines } from "../../base/crypto/authorized-keys.ts";
import { parseSshKeyFile } from "../../base/crypto/ssh-public-key.ts";

const DEFAULT_TOKEN_MS = HOUR_MS;
const MAX_TOKEN_MS = 7 * 24 * HOUR_MS;
const MIN_TOKEN_MS = 1_000;
const MAX_USES = 1_000;
/** A reader that keeps up would otherwise get all retained events without a pause. */
const EVENTS_PER_TURN = 200;

/** Warns about nodes that a joining node could not reach at their recorded address. */
function listLostAddresses(view: View): string[] {
  return [...view.nodes.values()].flatMap(({ name, state, info }) =>
    state === "removed" || findNodeProblem({ info }, "address-lost") === undefined
      ? []
      : [
          `${name} is not reachable at the address in this token; run \`roost node set ${name} --address ADDRESS\`, then create a new token`,
        ],
  );
}

function apiAddresses(view: View, nodeId: string): string[] {
  return listEndpoints(view, nodeId).map(({ address }) => address);
}

/** Sets a concurrency limit for one driver type. */
async function updateLimit(request: SetSettingRequest__Output, context: CallContext): Promise<{ setting: SettingMessage | null }> {
  const { key } = request;
  if (request.vdc !== "")
    throw invalid(
      "vdc",
      `${key} applies only to the whole cluster; ${key.replace(/\.(byvdc|faststatechanges)$/, "")}.byvdc applies the limit to each vdc`,
    );
  const parsed = parseLimit(key, request.value);
  if (!request.reset && parsed?.ok !== true)
    throw invalid("value", `expected ${parsed?.expected ?? "a limit"} for ${key}, not ${JSON.stringify(request.value)}`);
  const command: Command =
    request.reset || parsed?.ok !== true ? { type: "setting.reset", key, vdc: "" } : { type: "setting.set", key, value: parsed.value };
  await propose(context, command, request.requestId);
  return { setting: toLimit(context.store.view(), key) };
}

/** Rejects the setting only if it is proven unsatisfiable, not if that is merely unknown. */
function requireTolerable(view: View, settings: Settings, key: SettingKey): void {
  if (key !== "ha.tolerate" && key !== "ha.tolerateZones") return;
  if (settings[key] <= requireCluster(view).settings[key]) return;
  const [impossible] = checkTolerance(view, getToleranceGoal(settings), { first: true }).impossible;
  if (impossible === undefined) return;
  throw precondition(
    "setting-rejected",
    `cannot set ${key} to ${settings[key]}: ${describeShortfall(view, impossible)}`,
    impossible.kind === "storage"
      ? "add storage nodes and voters, or use more replicas; see `roost docs cluster-storage-failures`"
      : "add or free up capacity first; run `roost ha show --tolerate N` to see the shortfall",
  );
}

/** Shorter claims must leave time for an election and for the watchdogs. Claims that are already too short may be raised gradually. */
function requireClaimTiming(view: View, settings: Settings): void {
  const before = requireCluster(view).settings;
  const violation =
    (electionBudgetMs(settings) < electionBudgetMs(before) ? checkElectionTiming(view, settings) : null) ??
    (maxWatchdogTimeoutMs(settings) < maxWatchdogTimeoutMs(before) ? checkWatchdogTiming(view, settings) : null);
  if (violation !== null) throw precondition("claim-timing", violation.reason, violation.todo);
}

function toStateBackup(view: View, nowMs: number): StateBackup | null {
  const newest = latestStateBackup(view, nowMs);
  if (newest?.last === undefined) return null;
  const { atMs, bytes } = newest.last;
  return { node: nodeName(view, newest.nodeId), destination: newest.place, atMs, bytes };
}

export const clusterService: ApiHandlers<"ClusterService"> = {
  ...powerMethods,
  ...rebootMethods,
  ...secretsMethods,
  ...stateMethods,

  async GetCluster(request, context) {
    const { view, info } = await readState(context, request.consistency);
    const cluster = requireCluster(view);
    const { leading, leaderNodeId, term, silentMs } = context.store.leadership();
    const nodes = [...view.nodes.values()].filter((node) => node.state !== "removed");
    return {
      id: cluster.id,
      name: cluster.name,
      generation: cluster.generation,
      leaderNodeId: leaderNodeId ?? "",
      leader: view.nodes.get(leaderNodeId ?? "")?.name ?? "",
      term,
      voters: nodes.filter((node) => node.role === "voter").length,
      nodes: nodes.length,
      vms: [...withoutCanaries(view).vms.values()].filter((vm) => vm.state !== "deleted").length,
      hasQuorum: info.linearizable === true || leading || (leaderNodeId !== null && silentMs < QUORUM_TIMEOUT_MS),
      read: info,
      level: PROGRAM_LEVEL,
      outdatedNodes: listOutdatedNodes(view).map(({ name }) => name),
      alarms: [
        ...listAlarms(view, context.subsystems.consensus.excludedInGeneration()),
        ...certificateFindings(view, context.nowMs()),
        ...secretsFindings(view),
      ].map((alarm) => `${formatProblemTitle(view, alarm)}: ${alarm.what}; ${alarm.do}`),
      caExpiresAtMs: expiresAtMs(cluster.caCertificate),
      // The API serves certificates from the former CA until the rotation finishes.
      caFingerprint: fingerprint(cluster.formerCa ?? cluster.caCertificate),
      shutdown: toOwnShutdown(context, view),
      haPause: toHaPause(view),
      caRotation: toCaChange(view),
      stateBackup: toStateBackup(view, context.nowMs()),
      hasRecoveryKey: cluster.keyring?.recovery !== undefined,
      recoveryKeyConfirmed: isRecoveryKeyConfirmed(cluster),
    };
  },

  async GetBrowserCa(_request, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    // A browser rejects a certificate unless all of its names are permitted.
    const voters = [...view.nodes.values()].filter(({ role }) => role === "voter");
    const hosts = [...new Set(voters.flatMap((node) => subjectAltNames(view, node)))];
    const ca = context.vault.ca(view, requireCluster(view));
    return {
      certificate: await createConstrainedCa(ca, [...hosts, ...voters.map(({ id }) => id)], context.newSecret(16)),
      hosts: hosts.filter((host) => host !== VOTER_NAME),
    };
  },

  async Readmit(request, context) {
    const { tokenId, tokenSecret } = request;
    const { nodeId, store } = context;
    // The token authorizes the node's return. The node reports everything else itself, and after so long it is rarely still a voter.
    await store.propose(
      { type: "node.readmit", nodeId, tokenId, secretHash: hashSecret(tokenSecret) },
      { actor: `node:${nodeId}`, timeoutMs: timeLeftMs(context) },
    );
    return {};
  },

  async CreateToken(request, context) {
    const ttlMs = request.ttlMs === 0 ? DEFAULT_TOKEN_MS : request.ttlMs;
    const uses = request.uses === 0 ? 1 : request.uses;
    const violations: Violation[] = [];
    if (ttlMs < MIN_TOKEN_MS || ttlMs > MAX_TOKEN_MS)
      violations.push({
        field: "ttl_ms",
        message: `expected ${formatDuration(MIN_TOKEN_MS)} to ${formatDuration(MAX_TOKEN_MS)}, not ${formatDuration(ttlMs)}`,
      });
    if (uses < 1 || uses > MAX_USES) violations.push({ field: "uses", message: `expected 1 to ${MAX_USES}, not ${uses}` });
    const { zone, voter } = request;
    if (zone !== "" && !isValidName(zone)) violations.push({ field: "zone", message: `expected ${NAME_RULE}` });
    throwIfInvalid(violations);
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const cluster = requireCluster(view);
    const mayVote = voter ?? lacksVoters(view);
    if (mayVote) rejectApiToken(context.identity, "create a join token that allows voting", "; or pass `--no-voter`");
    const scope: TokenScope = { zone, voter: voter === true ? "yes" : mayVote ? "auto" : "no" };
    const nowMs = context.nowMs();
    const lastsMs = Math.min(ttlMs, computeExpiryMs(context, request.ttlMs, DEFAULT_TOKEN_MS) - nowMs);
    const id = context.newId();
    const secret = encodeSecret(context.newSecret(32));
    const result = await propose(
      context,
      { type: "token.create", id, secretHash: hashSecret(secret), ttlMs: lastsMs, uses, scope },
      request.requestId,
    );
    const made = result.ids?.[0] ?? id;
    if (made !== id) {
      const hint = `revoke the token with \`roost token delete ${made}\`, then create a new one`;
      throw conflict("secret-already-shown", `this request already created token ${made}, and its secret is shown only once`, hint);
    }
    const after = context.store.view();
    const token = formatToken({
      id,
      secret,
      // The API serves certificates from the former CA until the rotation finishes.
      caFingerprint: fingerprint(cluster.formerCa ?? cluster.caCertificate),
      addresses: apiAddresses(after, context.nodeId),
      clusterId: cluster.id,
    });
    const row = after.tokens.get(id);
    return { token, info: row === undefined ? null : toToken(row), warnings: listLostAddresses(after) };
  },

  async ListTokens(_request, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const tokens = [...view.tokens.values()].toSorted((a, b) => a.createdAtMs - b.createdAtMs);
    return { tokens: tokens.map(toToken) };
  },

  DeleteToken: ({ id: text, requestId }, context) =>
    proposeOnce(context, requestId, (view) => {
      const matches = [...view.tokens.keys()].filter((id) => id === text || (text.length >= MIN_DESTRUCTIVE_PREFIX && id.startsWith(text)));
      const [id] = matches;
      if (id === undefined) throw notFound("token", text, "list join tokens with `roost token list`");
      if (matches.length > 1) throw invalid("id", `${JSON.stringify(text)} is ambiguous: it matches ${matches.length} IDs`);
      return { type: "token.delete", id };
    }),

  async ListSettings(_request, context) {
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const limits = Object.keys(view.cluster?.limits ?? {}).toSorted();
    return {
      settings: [...SETTING_KEYS.map((key) => toSetting(view, key)), ...limits.flatMap((key) => toLimit(view, key) ?? [])],
    };
  },

  async SetSetting(request, context) {
    const { vdc } = request;
    if (parseLimitKey(request.key) !== null) return await updateLimit(request, context);
    const resets = request.reset && SETTING_KEYS.some((key) => key === request.key);
    const given = resets ? String(SETTING_RULES[request.key as SettingKey].initial) : request.value;
    // This comes first, because the error below would quote a private key.
    const hasKeys = request.key === "vm.sshKeys" && parseKeyLines(given).length > 0;
    const parsed = parseSetting(request.key, hasKeys ? parseSshKeyFile("value", given).join("\n") : given);
    if (!parsed.ok) {
      const known = SETTING_KEYS.some((key) => key === request.key);
      if (known) throw invalid("value", `expected ${parsed.expected} for ${request.key}, not ${JSON.stringify(request.value)}`);
      throw invalid(
        "key",
        `unknown setting ${JSON.stringify(request.key)}${didYouMean(request.key, SETTING_KEYS)}`,
        suggestSwappedKey(request.key) ?? "list settings with `roost settings list`",
      );
    }
    if (parsed.key === "vm.sshKeys" && context.identity.kind === "user")
      requireStrongAuth(context.identity, "setting SSH keys for all VMs", "recent");
    const violation = vdc === "" ? null : validateVdcSetting(parsed.key, vdc);
    if (violation !== null) throw invalid(violation.field, violation.message);
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const clash = vdc === "" ? findSettingsConflict({ ...requireCluster(view).settings, [parsed.key]: parsed.value }) : null;
    if (clash !== null) throw precondition("settings-conflict", clash, "change the other setting first");
    requireTolerable(view, { ...requireCluster(view).settings, [parsed.key]: parsed.value }, parsed.key);
    if (vdc === "") requireClaimTiming(view, { ...requireCluster(view).settings, [parsed.key]: parsed.value });
    // The other settings always have a stored value, so resetting one stores the current default.
    const command: Command =
      request.reset && (vdc !== "" || isUnsettable(parsed.key))
        ? { type: "setting.reset", key: parsed.key, vdc }
        : { type: "setting.set", key: parsed.key, value: parsed.value, ...(vdc === "" ? {} : { vdc }) };
    await propose(context, command, request.requestId);
    return { setting: toSetting(context.store.view(), parsed.key) };
  },

  async ApplyProfile(request, context) {
    const names = Object.keys(SETTING_PROFILES);
    const wanted = Object.hasOwn(SETTING_PROFILES, request.profile) ? SETTING_PROFILES[request.profile] : undefined;
    if (request.profile !== "" && wanted === undefined) {
      throw invalid(
        "profile",
        `unknown profile ${JSON.stringify(request.profile)}${didYouMean(request.profile, names)}`,
        `choose one of ${names.join(", ")}`,
      );
    }
    let { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    if (wanted !== undefined) {
      const values = resolveProfile(wanted.values, requireCluster(view).settings);
      requireClaimTiming(view, { ...requireCluster(view).settings, ...values });
      await propose(context, { type: "settings.profile", profile: request.profile, values }, request.requestId);
      view = context.store.view();
    }
    const { settings } = requireCluster(view);
    return {
      profiles: Object.entries(SETTING_PROFILES).map(([name, { about, values }]) => {
        const rows = Object.entries(resolveProfile(values, settings));
        const current = rows.every(([key, value]) => settings[key as SettingKey] === value);
        return { name, description: about, current, values: Object.fromEntries(rows.map(([key, value]) => [key, String(value)])) };
      }),
    };
  },

  async IssueCertificate(request, context) {
    const { ttlMs } = request;
    if (ttlMs !== 0 && (ttlMs < 60_000 || ttlMs > 5 * USER_TTL_MS)) throw invalid("ttl_ms", "expected 1m to 5 years");
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const cluster = requireCluster(view);
    context.reauthenticate();
    const subject = certificateSubject(context, view, request.user);
    const certificate = await issueCertificate(context.vault.ca(view, cluster), request.certificateRequest, {
      subject,
      nowMs: context.nowMs(),
      ttlMs: computeExpiryMs(context, ttlMs, USER_TTL_MS) - context.nowMs(),
      serial: context.newSecret(16),
    });
    const nodeIds = [...view.nodes.values()].filter(({ state }) => state !== "removed").map(({ id }) => id);
    context.log.info("certificate issued", { user: subject.name, by: actorName(context.identity), expiresAtMs: expiresAtMs(certificate) });
    return { certificate, caCertificate: trustedCas(cluster), endpoints: apiAddresses(view, context.nodeId), nodeIds };
  },

  async *WatchEvents(request, context) {
    const { view } = await readState(context, request.consistency);
    if (request.fromRevision < 0) throw invalid("from_revision", "expected 0 or a revision number");
    const from = Math.max(request.fromRevision, request.subscription === "" ? 0 : nextUnackedRevision(context, view, request.subscription));
    const wanted = new Set(request.subjectIds);
    let count = 0;
    for await (const item of watchEvents(context.store, from, !request.noFollow, context.signal)) {
      if (++count % EVENTS_PER_TURN === 0) await setImmediate();
      if ("upTo" in item) yield { bookmark: item.upTo };
      else if (!isEventVisible(context.identity, context.store.view(), item.event)) continue;
      else if (wanted.size === 0 || wanted.has(item.event.subjectId) || wanted.has(item.event.objectId ?? ""))
        yield { event: toEvent(context.store.view(), item.event) };
    }
  },

  ListFailovers: serveRead((view) => {
    const settings = resolveSettings(view.cluster);
    const failovers = [...view.vms.values()].flatMap((vm) => toFailover(view, vm, settings) ?? []);
    return { failovers: failovers.toSorted((a, b) => (a.proofMs ?? 0) - (b.proofMs ?? 0)) };
  }),
};

/** Finds `openSession.libvirt` for `libvirt.openSession`, to tell the user how it is written; null for any other key. */
function suggestSwappedKey(key: string): string | null {
  const [, base, kind] = /^((?:device\.|backup\.)?openSession)\.([a-z0-9-]+)$/.exec(key) ?? [];
  return base === undefined || parseLimitKey(`${kind}.${base}`) === null ? null : `to set it for one driver type, use ${kind}.${base}`;
}
