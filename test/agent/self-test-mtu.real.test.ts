/** The self-test's check of the storage network, between two network namespaces and a bridge. */
import { execFileSync } from "node:child_process";
import t from "tap";
import { NodeProbes } from "../../src/agent/self-test/probes.ts";
import { storageCluster } from "../support/cluster/storage.ts";
import { labSkipReason } from "../support/real/lab.ts";

/** The first host is the namespace of the script. The second is behind a switch, one of whose ports has the MTU that is given. */
const SCRIPT = `
mount -t tmpfs run /run; ip link set lo up; ip netns add switch; ip netns add peer
ip -n switch link add br0 up type bridge
ip link add eth0 mtu 9000 up type veth peer name a mtu 9000 netns switch
ip -n peer link add eth0 mtu 9000 up type veth peer name b mtu $1 netns switch
for port in a b; do ip -n switch link set dev $port master br0 up; done
ip addr add 10.0.0.1/24 dev eth0; ip -n peer addr add 10.0.0.2/24 dev eth0
# With segmentation offload, a veth pair passes frames of any size.
ip link set eth0 gso_max_segs 1; ip -n peer link set eth0 gso_max_segs 1
ip netns exec peer "$2" "$3" open-ports | { read -r ready; "$2" "$3" connect; }`;

const [probe] = process.argv.slice(2);
if (probe === undefined)
  await t.test("jumbo frames that a switch drops", { skip: await labSkipReason() }, async (t) => {
    const unshare = ["--net", "--mount", "--pid", "--fork", "sh", "-ec", SCRIPT, "sh"];
    const check = (mtu: string): string => execFileSync("unshare", [...unshare, mtu, process.execPath, import.meta.filename]).toString();
    t.notMatch(check("9000"), ":7099");
    t.match(check("1500"), "10.0.0.2:7099 (Ceph disks): small packets pass, but full-size ones are lost");
  });
else {
  const { state, node, editNode } = await storageCluster();
  editNode("n2", { apiAddress: "10.0.0.2:7710", peerAddress: "10.0.0.2:7711" });
  state.write({ table: "selfTests", key: "self", row: { phase: "running" } as never });
  const probes = new NodeProbes({ nodeId: node("n2").id, dataDir: "", keeper: null as never });
  console.log(JSON.stringify(await probes.run(state, { probe, peerId: node("n2").id } as never)));
  // The listener ends once its reader has.
  if (probe === "open-ports") setInterval(() => process.stdout.write("\n"), 100);
  process.stdout.on("error", () => process.exit());
}
