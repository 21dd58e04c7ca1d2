/** After a state restore, credentials wait for the review. */
import t from "tap";
import { type AuthContext, authenticate, formatApiToken, resumeSession } from "../../../src/api/auth/authenticate.ts";
import { hashSecret } from "../../../src/base/ids.ts";
import type { ClientCertificate } from "../../../src/base/rpc/grpc-call.ts";
import { rebuild } from "../../../src/cluster/persistence/rebuild.ts";
import { listSuspendedCredentials } from "../../../src/model/access/suspension.ts";
import type { User } from "../../../src/model/access/user.ts";
import { reviewFindings } from "../../../src/model/health/review.ts";
import { requireUsable } from "../../../src/state/cluster/join-tokens.ts";
import { CommandLog, joining } from "../../state/log.ts";
import { createToken } from "../../support/cluster/commands.ts";
import { errorWith } from "../../support/messages.ts";

const USER_ID = "11111111-1111-1111-1111-111111111111";
const SECRET = "s".repeat(43);
const SUSPENDED = { ...errorWith("credentials-suspended"), hint: /roost recovery show.*roost recovery finish/ };

function recover(cause: "restore" | "recovery") {
  const log = CommandLog.withNodes(1);
  const { state, nowMs } = log;
  const grants = { role: "admin" } as const;
  const token = { name: "ci", secretHash: hashSecret(SECRET), grants, createdAtMs: 0, expiresAtMs: 2 * nowMs, createdBy: "" };
  const alice: User = {
    id: USER_ID,
    name: "alice",
    grants,
    tokens: [token],
    credentialsSince: 0,
    createdRevision: 1,
    createdAtMs: 0,
    createdBy: "",
    revision: 1,
  };
  log.ok(createToken("old"));
  state.write({ table: "users", key: USER_ID, row: alice });
  const revision = state.index;
  const command = { generation: 2, keepNodeId: "n1", node: cause === "restore" ? joining("n1") : null, off: [], why: cause };
  log.term = rebuild(state, command, { lastTerm: 7, nowMs, actor: "user:root" }).position.term;
  const at = { nodeId: "n1", nowMs } as AuthContext;
  const present = (name: string) => {
    const certificate = { name, unit: `revision ${revision}`, endsMs: Infinity } as ClientCertificate;
    return authenticate({ certificate, token: null }, state, at);
  };
  const join = (tokenId: string) => requireUsable(state, { tokenId, secretHash: "hash" }, nowMs);
  const old = {
    certificate: () => present("user:alice"),
    "API token": () => authenticate({ certificate: null, token: formatApiToken(USER_ID, SECRET) }, state, at),
    session: () => resumeSession({ of: { userId: USER_ID }, revision, endsMs: 2 * nowMs }, state, nowMs),
    "root's session": () => resumeSession({ of: { rootOf: "n1" }, revision, endsMs: 2 * nowMs }, state, nowMs),
    "join token": () => join("old"),
  };
  return { log, old, present, join };
}

t.test("the credentials of a restored state work only once the review has ended", async (t) => {
  const { log, old, present, join } = recover("restore");
  const { state, nowMs } = log;
  for (const [name, use] of Object.entries(old)) t.throws(use, SUSPENDED, name);
  t.match(present(`node:${USER_ID}`), { kind: "node" });
  t.match(resumeSession({ of: { rootOf: "n1" }, revision: state.index, endsMs: 2 * nowMs }, state, nowMs), { name: "root@n1" });
  log.ok(createToken("new"));
  t.doesNotThrow(() => join("new"));
  t.same(
    listSuspendedCredentials(state, nowMs).map(({ kind }) => kind),
    ["user", "api-token", "join-token", "root-certificates"],
  );
  t.match(reviewFindings(state), [{ severity: "error", do: SUSPENDED.hint }]);

  state.write({ table: "review", key: "self", row: null });
  for (const [name, use] of Object.entries(old)) t.doesNotThrow(use, name);
  t.same([listSuspendedCredentials(state, nowMs), reviewFindings(state)], [[], []]);
});

t.test("a recovery from a surviving node suspends nothing", async (t) => {
  for (const [name, use] of Object.entries(recover("recovery").old)) t.doesNotThrow(use, name);
});
