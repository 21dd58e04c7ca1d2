/** A guest on a bridge of its host names its address itself. It cannot lead a connection to another machine by that. */
import t from "tap";
import { run } from "../../scripts/lab/run.ts";
import { labSkipReason } from "../support/real/lab.ts";

const mac = "52:54:00:00:00:05";

/** A node with a guest (.5) and a router (.6) on br0, in namespaces that end with the command. */
const NODE = `set -e
mount -t tmpfs none /run
ip link set dev lo up
ip link add name br0 up type bridge
ip address add 192.168.77.1/24 dev br0
for n in 5 6; do
  ip netns add m$n
  ip link add name port$n type veth peer name eth0 address 52:54:00:00:00:0$n netns m$n
  ip link set dev port$n master br0 up
  ip -n m$n address add 192.168.77.$n/24 dev eth0
  ip -n m$n link set dev eth0 up
done
ip route add 10.1.0.0/16 via 192.168.77.6
for n in 5 6; do until bridge link show dev port$n | grep -q forwarding && ip link show dev br0 | grep -q "state UP"; do sleep 0.1; done; done
exec "$@"`;

const DIAL = `const { connectToGuest } = await import(${JSON.stringify(import.meta.resolve("../../src/network/guest-port.ts"))});
for (const ip of process.argv.slice(1)) {
  const vm = { definition: { name: "web", nics: [{ bridge: "br0", mac: "${mac}" }] }, claim: { guest: { addresses: [{ ip, mac: "${mac}" }] } } };
  console.log(await connectToGuest({ networks: new Map(), networkIdByName: new Map() }, "n1", vm, 22).catch(String));
}`;

t.test("only its own address is dialled", { skip: await labSkipReason(), timeout: 120_000 }, async (t) => {
  const expected = {
    "192.168.77.6": /but (another host is using it|nothing responds at that address)/,
    "192.168.77.1": /but it is a local address of the node/,
    "192.168.77.255": /but it is a broadcast address/,
    "192.168.77.9": /but nothing responds at that address/,
    "10.1.0.1": /but the node has no address in that subnet/,
    "10.2.0.1": /but the node has no address in that subnet/,
    // Nothing listens there.
    "192.168.77.5": /ECONNREFUSED/,
  };
  const dial = [process.execPath, "--input-type=module", "-e", DIAL, ...Object.keys(expected)];
  const said = await run(["unshare", "--net", "--mount", "sh", "-c", NODE, "sh", ...dial], { timeoutMs: 100_000 });
  t.match(said.split("\n"), Object.values(expected));
});

t.test("an idle connection is kept alive", { skip: await labSkipReason(), timeout: 120_000 }, async (t) => {
  const inspect = `${DIAL}
console.log((await import("node:child_process")).execSync("ss -tno") + "");
process.exit();`;
  const listen = `ip netns exec m5 busybox nc -l -p 22 -e /bin/cat >/dev/null &
until ip netns exec m5 ss -tln | grep -q :22; do sleep 0.1; done
exec "$@"`;
  const dial = ["sh", "-c", listen, "sh", process.execPath, "--input-type=module", "-e", inspect, "192.168.77.5"];
  t.match(await run(["unshare", "--net", "--mount", "sh", "-c", NODE, "sh", ...dial], { timeoutMs: 100_000 }), /timer:\(keepalive,\d+sec/);
});
