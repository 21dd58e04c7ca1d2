/** `roost inventory`: the JSON that Ansible expects from an inventory script. */
import { shellQuote } from "../../base/text/shell-quote.ts";
import { listObjects } from "../../cli/client/objects.ts";
import type { Session } from "../../cli/client/session.ts";
import type { SshHostOptions } from "../../cli/handlers.ts";
import { listSshHosts, type SshHost } from "./hosts.ts";
import { fetchReach } from "../../cli/commands/vm/select.ts";

/** A host with one of these names would receive the tasks that are meant for the control node or for a built-in group. */
const RESERVED_NAMES: ReadonlySet<string> = new Set(["localhost", "all", "ungrouped"]);

interface Membership {
  service: string;
  role: string;
}

export async function buildInventory(session: Session, options: SshHostOptions & { host?: string; all?: boolean }): Promise<object> {
  const hosts = await listSshHosts(session, "inventory", options, ({ name, desired, hold }) => {
    if (name !== (options.host ?? name) || (options.all !== true && (desired !== "on" || hold))) return false;
    if (RESERVED_NAMES.has(name)) session.io.err(`warning: VM ${name} is left out, because Ansible reserves that name\n`);
    return !RESERVED_NAMES.has(name);
  });
  const memberships = new Map<string, Membership>();
  for (const { name: service, roles } of await listObjects(session, "service"))
    for (const { name: role, members } of roles) for (const { vmId } of members) memberships.set(vmId, { service, role });
  const hostvars = new Map(hosts.map((host) => [host.vm.name, buildVariables(host, memberships.get(host.vm.id))]));
  if (options.host !== undefined) return hostvars.get(options.host) ?? {};
  const groups: Record<string, { hosts: string[] }> = {};
  const isReached = await fetchReach(
    session,
    "inventory",
    options.vdc,
    hosts.map(({ vm }) => vm),
  );
  for (const host of hosts)
    for (const group of listGroups(host, memberships.get(host.vm.id), isReached(host.vm)))
      (groups[group] ??= { hosts: [] }).hosts.push(host.vm.name);
  return { ...groups, _meta: { hostvars: Object.fromEntries(hostvars) } };
}

/** Each name has an underscore, so that none can be mistaken for a VM. @param isReached false if its tenant may not choose its groups */
function listGroups({ vm, vdc }: SshHost, member: Membership | undefined, isReached: boolean): Set<string> {
  const chosen = [
    ...(member === undefined ? [] : [`service_${member.service}`, `role_${member.service}_${member.role}`]),
    ...Object.entries(vm.definition?.labels ?? {}).map(([key, value]) => `label_${key}_${value}`),
  ];
  const names = [`vdc_${vdc}`, ...(vm.node === "" ? [] : [`node_${vm.node}`]), ...(isReached ? chosen : [])];
  return new Set(names.map((name) => name.replaceAll(/\W/g, "_")));
}

/** Ansible evaluates other strings as Jinja templates, which can run commands on the control node. */
const literal = (text: string): object => ({ __ansible_unsafe: text });

function buildVariables({ vm, vdc, user, settings }: SshHost, member: Membership | undefined): object {
  const sshArguments = Object.entries(settings).map(([key, value]) => `-o ${shellQuote(`${key}=${value}`)}`);
  // Ansible's JSON decoder gives a meaning to some keys. No valid label key starts with an underscore.
  const labels = Object.entries(vm.definition?.labels ?? {}).filter(([key]) => /^[a-z0-9][\w./-]*$/.test(key));
  return {
    // Ansible shares connections by this value, and a name may also exist in another cluster.
    ansible_host: vm.id,
    ...(user === null ? {} : { ansible_user: user }),
    ansible_ssh_common_args: literal(sshArguments.join(" ")),
    roost_id: vm.id,
    roost_state: literal(vm.state),
    roost_vdc: literal(vdc),
    roost_node: literal(vm.node),
    roost_service: literal(member?.service ?? ""),
    roost_role: literal(member?.role ?? ""),
    roost_addresses: vm.addresses.filter(({ source }) => source !== "guest").map(({ ip }) => literal(ip)),
    roost_labels: Object.fromEntries(labels.map(([key, value]) => [key, literal(value)])),
  };
}
