/** The VMs as SSH hosts. Tenants, guests and nodes control much of this text, so nothing reaches ssh unchecked. */
import { invalid } from "../../base/errors.ts";
import { ANY_OPERATIONAL, ignore } from "../../base/failures.ts";
import { parseKeyValue } from "../../base/text/option-values.ts";
import { isPrintable } from "../../base/text/sanitize.ts";
import { forEachRow, type Session } from "../../cli/client/session.ts";
import { getVdc, listAllVms, narrowSelection } from "../../cli/commands/vm/select.ts";
import { buildSshSettings, findLogin, knownHostsPath, requireSafeNames } from "../../cli/commands/vm/ssh.ts";
import type { SshHostOptions } from "../../cli/handlers.ts";
import type { Vm__Output } from "../../gen/roost/v1/vm.ts";
import { GRANT_ALL } from "../../model/access/grant-list.ts";
import { pinTargetFlags } from "../target-flags.ts";

export interface SshHost {
  vm: Vm__Output;
  vdc: string;
  /** Null if unknown. */
  user: string | null;
  /** ssh options by name. */
  settings: Record<string, string>;
}

const USER_PATTERN = /^\w[\w.@-]*$/;

export async function listSshHosts(
  session: Session,
  purpose: "inventory" | "ssh config",
  options: SshHostOptions,
  isWanted = (_vm: Vm__Output) => true,
): Promise<SshHost[]> {
  const { io } = session;
  const { selector: labels = [], login } = options;
  for (const label of labels) parseKeyValue("--selector", label);
  if (login !== undefined && !USER_PATTERN.test(login)) throw invalid("--login", `expected a user name, not ${JSON.stringify(login)}`);
  const flags = await pinTargetFlags(io, options);
  const matching = (await listAllVms(session, { labels })).filter((vm) => vm.desired !== "deleted" && isWanted(vm));
  const vdc = options.vdc ?? (labels.length === 0 ? GRANT_ALL : undefined);
  const vms = (await narrowSelection(session, purpose, vdc, matching)).map(requireSafeNames);
  const users = new Map<string, string>();
  await forEachRow(io, vms, async (vm) => {
    // One unreachable node, or one VM that the caller may only view, must not hide the others.
    const limited = { ...session, io: { ...io, signal: AbortSignal.any([io.signal, AbortSignal.timeout(session.limits.timeoutMs)]) } };
    const user = login ?? (await findLogin(limited, vm).catch(ignore(ANY_OPERATIONAL, null)));
    if (user !== null && USER_PATTERN.test(user)) users.set(vm.id, user);
  });
  return vms.map((vm) => {
    const settings = buildSshSettings(io, vm, ["--known-hosts", knownHostsPath(io, vm), ...flags]);
    if (!Object.values(settings).every(isPrintable))
      throw invalid("", "the paths of roost and its context cannot contain control characters");
    return { vm, vdc: getVdc(vm), user: users.get(vm.id) ?? null, settings };
  });
}

/** Without a suffix, whoever names a VM `backup` would receive the connections that are meant for the host of that name. */
export async function buildSshConfig(session: Session, options: SshHostOptions & { suffix: string }): Promise<string> {
  const { suffix } = options;
  if (!/^[\w.-]*$/.test(suffix)) throw invalid("--suffix", `expected letters, digits, dots or dashes, not ${JSON.stringify(suffix)}`);
  const blocks = (await listSshHosts(session, "ssh config", options)).map(({ vm, user, settings }) => {
    const lines = Object.entries({ ...(user === null ? {} : { User: user }), ...settings }).map(([key, value]) => `  ${key} ${value}\n`);
    return `Host ${vm.name}${suffix}\n${lines.join("")}`;
  });
  return blocks.join("\n");
}
