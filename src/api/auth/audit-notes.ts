/** What the answering node notes for the audit log: refused calls, and those that matter though they change nothing in the cluster's state. */
import { X509Certificate } from "node:crypto";
import { asRoostError } from "../../base/errors.ts";
import { normalizeSerial } from "../../base/rpc/peer-certificate.ts";
import type { CallInfo } from "../../base/rpc/grpc-call.ts";
import { type AuditEntry, LOCAL_SOCKET, truncateAuditText } from "../../model/access/audit.ts";
import { findUserByName } from "../../model/access/user.ts";
import type { CallContext, ServerContext } from "../context.ts";
import { actorName, type Identity } from "./authenticate.ts";
import { findMethodRule } from "../methods.ts";

/** The node's own file of notes. */
export interface LocalAuditLog {
  add(entry: AuditEntry): void;
  /** Oldest first. */
  read(): Promise<AuditEntry[]>;
}

/** Changes are in the cluster's own log. */
const AUDITED_METHODS: ReadonlySet<string> = new Set(["Login", "IssueCertificate", "DownloadStateBackup", "StopAgent", "UpgradeNode"]);

type Method = (request: { user?: string }, context: CallContext) => unknown;

/** Errors that have a note already. */
const auditedErrors = new WeakSet<Error>();

/** The service, whose methods leave a note where one is due. */
export function withAudit(methods: object): object {
  return Object.fromEntries(
    Object.entries(methods as Record<string, Method>).map(([name, method]) => [
      name,
      AUDITED_METHODS.has(name) ? auditMethod(name, method) : method,
    ]),
  );
}

function auditMethod(action: string, method: Method): Method {
  return (request, context) => {
    const isLogin = action === "Login";
    const subject = isLogin ? existingUserName(request, context) : (request.user ?? "");
    const note = (refused: string, done?: string): void =>
      addEntry(context, { actor: actorName(context.identity), from: context.from, action, subject, refused }, done);
    const answer = method(request, context);
    // A stream is asked for now, and may take long.
    if (!(answer instanceof Promise)) {
      note("");
      return answer;
    }
    return answer.then(
      (value: unknown) => {
        // Whoever begins the session notes it, whatever the way to log in.
        if (!isLogin) note("", certificateSerial(value as { certificate?: string }));
        return value;
      },
      (thrown: unknown) => {
        const error = asRoostError(thrown);
        auditedErrors.add(error);
        note(error.message);
        throw error;
      },
    );
  };
}

/** By this number a single certificate is revoked. */
function certificateSerial({ certificate }: { certificate?: string }): string | undefined {
  return certificate === undefined ? undefined : `serial ${normalizeSerial(new X509Certificate(certificate).serialNumber)}`;
}

/** A session begins. */
export function auditLogin(context: CallContext, name: string): void {
  addEntry(context, { actor: `user:${name}`, from: context.from, action: "Login", subject: name, refused: "" });
}

/** @param what the VM, and how it is reached */
export function auditConnection(context: CallContext, what: string): void {
  addEntry(context, { actor: actorName(context.identity), from: context.from, action: "ConnectVm", subject: what, refused: "" });
}

/** Waits for the work, and notes how it has ended. A node that passes a user's call on has made the note itself. */
export async function auditOutcome(context: CallContext, what: { action: string; subject: string }, work: Promise<void>): Promise<void> {
  if (context.identity.kind === "node") return await work;
  const error = await work.then(() => null, asRoostError);
  addEntry(context, { actor: actorName(context.identity), from: context.from, ...what, refused: error?.message ?? "" });
  if (error !== null) throw error;
}

/** Only of users that there are: people type their password there by mistake. */
function existingUserName({ user = "" }: { user?: string }, { store }: CallContext): string {
  return findUserByName(store.view(), user)?.name ?? "";
}

/** A call that the caller has no right to. `identify` throws for a proof that is none. */
export function auditDenial(context: ServerContext, info: CallInfo, error: Error, identify: (info: CallInfo) => Identity): void {
  // Nodes read each other's clocks by asking for what is no method.
  if (auditedErrors.has(error) || findMethodRule(info.path) === undefined) return;
  let actor = info.certificate === null ? "anonymous" : `certificate:${info.certificate.name}`;
  try {
    actor = actorName(identify(info));
  } catch {
    // What was shown is no proof: that is the refusal.
  }
  addEntry(context, { actor, from: info.from, action: info.path.split("/")[2] ?? info.path, subject: "", refused: error.message });
}

function addEntry(
  { localAudit, nowMs }: ServerContext,
  { from, refused, actor, ...what }: Omit<AuditEntry, "atMs" | "done">,
  done = "done",
): void {
  localAudit.add({
    atMs: nowMs(),
    actor: truncateAuditText(actor),
    from: from === "" ? LOCAL_SOCKET : from,
    ...what,
    subject: truncateAuditText(what.subject),
    done: refused === "" ? done : "",
    refused: truncateAuditText(refused),
  });
}
