/** A script for guests without cloud-init or DHCP. It derives the IP address from the MAC, so one copy serves a whole network. */
import type { Network__Output } from "../../../gen/roost/v1/network.ts";

type NetworkInfo = Pick<
  Network__Output,
  "name" | "subnet" | "subnet6" | "gateway" | "gateway6" | "mtu" | "hostBridge" | "dns" | "domain" | "fixed"
>;

/** For a POSIX shell and the `ip` of iproute2 or BusyBox. */
export function bootScript(network: NetworkInfo): string {
  const { name, subnet, subnet6, gateway, gateway6, mtu, domain, fixed } = network;
  const [first = "", prefix = ""] = subnet.split("/");
  const listed = fixed
    .map((address) => address.split("="))
    .flatMap(([ip, mac]) => (mac === undefined ? [] : [`    ${mac}) ip=${ip} ;;\n`]));
  const resolver = [...listNameServers(network).map((server) => `nameserver ${server}`), ...(domain === "" ? [] : [`search ${domain}`])];
  const more = [
    // The VM's first network provides the default route.
    ...(gateway === "" ? [] : [`ip route | grep -q '^default' || ip route add default via ${gateway} dev "$nic"`]),
    ...(subnet6 === ""
      ? []
      : [
          `ip -6 address replace "${subnet6.split("/")[0]}$(printf '%x%02x:%x%02x' $(echo "$ip" | tr . ' '))/64" dev "$nic"`,
          `ip -6 route | grep -q '^default' || ip -6 route add default via ${gateway6} dev "$nic"`,
        ]),
    ...(resolver.length === 0 ? [] : [`printf '%s\\n' ${resolver.map((line) => `'${line}'`).join(" ")} > /etc/resolv.conf`]),
  ];
  return `#!/bin/sh
# Gives this guest its address in the roost network ${name}, ${subnet}. Run it as root at each boot.
number() { IFS=. read -r a b c d; echo $(((a << 24 | b << 16 | c << 8 | d) >> (32 - ${prefix}))); }
for path in /sys/class/net/*; do
  nic=\${path##*/}
  read -r mac < "$path/address" || continue
  case $mac in
${listed.join("")}    # 02:00:0a:c8:00:01 has the address 10.200.0.1.
    02:00:*) ip=$(printf '%d.%d.%d.%d' $(echo "\${mac#02:00}" | sed 's/:/ 0x/g')) ;;
    *) continue ;;
  esac
  [ "$(echo "$ip" | number)" = "$(echo ${first} | number)" ] || continue
  ip link set dev "$nic" mtu ${mtu} up
  ip address show dev "$nic" | grep -q "inet $ip/" || ip address add "$ip/${prefix}" dev "$nic"
${more.map((line) => `  ${line}\n`).join("")}done
`;
}

/** On a LAN, VMs query the network's DNS servers directly. Otherwise the gateway forwards their queries. */
function listNameServers({ hostBridge, gateway, dns }: NetworkInfo): readonly string[] {
  if (hostBridge !== "" && dns.length > 0) return dns;
  return gateway === "" ? [] : [gateway];
}
