/** Verifies a one-time code and records its use in the replicated state, so that no node accepts it again. */
import { asRoostError, denied, invalid, unavailable } from "../../base/errors.ts";
import type { User } from "../../model/access/user.ts";
import { totpSecretPath } from "../../model/cluster/keyring.ts";
import type { View } from "../../model/view.ts";
import { type CallContext, propose, readState } from "../context.ts";
import { findTotpStep, hashRecoveryCode, isRecoveryCode } from "./totp.ts";

/**
 * Call it only after the password was verified, or a stranger could lock the user out.
 * @throws RoostError `invalid` on the field `code` if it is empty, which tells clients to ask for it; `denied`, `exhausted` or `unavailable`
 */
export async function requireSecondFactor(context: CallContext, { id: userId, name, grants }: User, code: string): Promise<void> {
  if (code === "") throw invalid("code", "expected a code from your authenticator app, or a recovery code");
  const view = await readWithQuorum(context);
  const totp = view.users.get(userId)?.totp;
  if (totp === undefined) return;
  // During a login the caller is still anonymous, but the audit log must name them.
  const asUser: CallContext = { ...context, identity: { kind: "user", name, grants, endsMs: context.nowMs() } };
  // Recovery codes are too long to guess. They skip the throttle, so they still work while an attacker keeps it closed.
  if (isRecoveryCode(code)) {
    const hash = hashRecoveryCode(userId, code);
    if (!totp.recoveryHashes.includes(hash)) throw denied("incorrect-recovery-code", "the recovery code is incorrect or was already used");
    await propose(asUser, { type: "user.use-recovery-code", userId, hash }, "");
    return;
  }
  // Nothing is awaited between check and record, so parallel guesses are all counted.
  context.codeThrottle.check(userId, context.nowMs());
  const step = findTotpStep(context.vault.open(view, { place: totpSecretPath(userId), text: totp.secret }), code, context.nowMs());
  if (step === null) {
    context.codeThrottle.recordFailure(userId, context.nowMs());
    context.log.warn("incorrect one-time code after a correct password", { user: name, from: context.from });
    const hint = "check the clock on the device that generates your codes, or use a recovery code";
    throw denied("incorrect-code", "the code is incorrect", hint);
  }
  await propose(asUser, { type: "user.use-totp", userId, step }, "");
  context.codeThrottle.clear(userId);
}

async function readWithQuorum(context: CallContext): Promise<View> {
  try {
    return (await readState(context, "CONSISTENCY_LINEARIZABLE")).view;
  } catch (thrown) {
    const { kind } = asRoostError(thrown).fault;
    if (kind !== "unavailable" && kind !== "timeout") throw thrown;
    throw unavailable(
      "no-quorum",
      "two-factor logins need a quorum, and this node cannot reach one",
      "try another node, use a context with a certificate, or run `roost ui` as root on a voter",
      { cause: thrown },
    );
  }
}
