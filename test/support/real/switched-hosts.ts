/** Two hosts with jumbo frames, as network namespaces, and a switch between them. */
import { execFileSync } from "node:child_process";

const SETUP = `
mount -t tmpfs run /run; ip link set lo up; ip netns add switch; ip netns add peer
ip -n switch link add br0 up type bridge
ip link add eth0 mtu 9000 up type veth peer name a mtu 9000 netns switch
ip -n peer link add eth0 mtu 9000 up type veth peer name b mtu $1 netns switch
for port in a b; do ip -n switch link set dev $port master br0 up; done
ip addr add 10.0.0.1/24 dev eth0; ip -n peer addr add 10.0.0.2/24 dev eth0
# With segmentation offload, a veth pair passes frames of any size.
ip link set eth0 gso_max_segs 1; ip -n peer link set eth0 gso_max_segs 1
`;

/**
 * Runs a shell script on the host 10.0.0.1, and returns its output. The host 10.0.0.2 is the namespace `peer`.
 * @param mtu of the switch port of the second host
 * @param program the script runs it with `"$2" "$3"`
 */
export function runOnSwitchedHosts(mtu: number, script: string, program: string): string {
  const unshare = ["--net", "--mount", "--pid", "--fork", "sh", "-ec", SETUP + script, "sh"];
  return execFileSync("unshare", [...unshare, String(mtu), process.execPath, program]).toString();
}
