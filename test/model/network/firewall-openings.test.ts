/** Which changes to firewalls let more traffic through. */
import t from "tap";
import type { Firewall } from "../../../src/model/network/firewall.ts";
import { listOpenings } from "../../../src/model/network/firewall-openings.ts";

const firewall = (rules: Partial<Firewall>): Firewall => ({ name: "f", vms: ["*"], labels: {}, allow: [], ...rules });
const allowing = (...allow: string[]): Firewall => firewall({ allow });

t.test("only traffic that was blocked is an opening", async (t) => {
  const tenant = firewall({ vdc: "shop", allow: ["tcp/80"] });
  const cases: [before: Firewall[], after: Firewall[], openings: string[]][] = [
    [[allowing("tcp/22")], [allowing("tcp/22@10.0.0.0/8")], []],
    [[allowing("tcp/22@10.0.0.0/8")], [allowing("tcp/22@10.1.0.0/16", "tcp/22@11.0.0.0/8")], ["tcp/22@11.0.0.0/8"]],
    [[allowing("tcp/1-100")], [allowing("tcp/80", "udp/80", "tcp/100-101")], ["tcp/100-101", "udp/80"]],
    [[allowing("any@app=web")], [allowing("icmp@app=web", "icmp@app=db")], ["icmp@app=db"]],
    [[allowing("tcp/22")], [firewall({ defaultInbound: "allow" })], ["any"]],
    [[firewall({ allow: ["tcp"], deny: ["tcp/23"] })], [allowing("tcp")], ["tcp/23"]],
    [[firewall({ allow: ["tcp/22"], deny: ["tcp/23"] })], [allowing("tcp/22")], []],
    [[allowing("tcp/22")], [firewall({ allow: ["tcp/22", "tcp/23"], deny: ["tcp/23"] })], []],
    [[allowing("tcp"), tenant], [tenant], []],
    [[allowing("tcp"), tenant], [allowing("tcp")], ["tcp"]],
    [[], [allowing("any")], []],
  ];
  for (const [before, after, openings] of cases) t.same(listOpenings(before, after, "inbound"), openings, JSON.stringify([before, after]));
});
