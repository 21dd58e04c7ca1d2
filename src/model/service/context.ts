/** The file that tells a member about its service. It is written at the first boot, like the other files of its context. Pure. */
import type { VmDefinition } from "../vm/vm.ts";

export const SERVICE_ENV_PATH = "/etc/roost/service.env";

/** Every member stores the lists, so their size would otherwise grow with the square of the count. */
const MAX_LISTED = 64;

export interface Peers {
  role: string;
  members: VmDefinition[];
  /** The `ADDRESS:PORT` of the role's load balancer. */
  endpoint: string | null;
}

export function findAddress({ nics }: VmDefinition): string | undefined {
  return nics.find(({ ip }) => ip !== undefined)?.ip;
}

/** Names and addresses contain nothing that a shell would expand. */
export function withServiceEnv(definition: VmDefinition, service: string, role: string, peers: readonly Peers[]): VmDefinition {
  const variables = [
    ["SERVICE", service],
    ["ROLE", role],
    ["MEMBER", definition.name],
    ...peers.flatMap(({ role: name, members, endpoint }) => {
      const prefix = name.toUpperCase().replaceAll("-", "_");
      const listed = members.slice(0, MAX_LISTED);
      return [
        [`${prefix}_NAMES`, listed.map((member) => member.name).join(" ")],
        [`${prefix}_ADDRESSES`, listed.flatMap((member) => findAddress(member) ?? []).join(" ")],
        ...(endpoint === null ? [] : [[`${prefix}_ENDPOINT`, endpoint]]),
      ];
    }),
  ];
  const text = variables.map(([name, value]) => `ROOST_${name}="${value}"\n`).join("");
  const files = Object.entries({ ...definition.context?.files, [SERVICE_ENV_PATH]: text }).toSorted(([a], [b]) => (a < b ? -1 : 1));
  return { ...definition, context: { ...definition.context, files: Object.fromEntries(files) } };
}
