/** Anti-spoofing and RA guard, with forged packets. ipv6.long.test.ts has the rest of IPv6. */
import t from "tap";
import { addGuest6, DUAL, GATEWAY6, hexIp, hexMac, type Packet, sendPackets } from "./ipv6.ts";
import { Site } from "./site.ts";
import { createNetwork } from "../support/cluster/commands.ts";

const HOP_BY_HOP = 0;
const UDP = 17;
const FRAGMENT = 44;
const ICMP = 58;
const DESTINATION_OPTIONS = 60;
const ECHO = "8000000000000000";
const ADVERT = `8600000040000708${"0".repeat(16)}`;
const LINK_LOCAL = {
  own: "fe80::aff:fec8:1",
  neighbor: "fe80::aff:fec8:2",
  gateway: "fe80::ac8:fffe",
  random: "fe80::1234:5678:9abc:def0",
};

t.setTimeout(120_000);
t.test("a guest sends only as itself, and never as a router", async (t) => {
  const site = await Site.make(t, { isPlain: true });
  site.log.ok(createNetwork(DUAL));
  const a = await addGuest6(site, "a", 1, { allowedAddresses: ["2001:db8::/56"] });
  const b = await addGuest6(site, "b", 1);
  const packet = (next: number, payload: string, source = a.ip6): Packet => ({ source, next, payload });
  const solicit = (target: string, options = ""): string => `8700000000000000${hexIp(target)}${options}`;
  const advertise = (target: string, options = ""): string => `8800000020000000${hexIp(target)}${options}`;
  const ownMac = hexMac(a.mac);
  const otherMac = hexMac(b.mac);
  const allowed = {
    "its own address": packet(ICMP, ECHO),
    "its link-local address": packet(ICMP, ECHO, LINK_LOCAL.own),
    "a solicitation": packet(ICMP, solicit(b.ip6, `0101${ownMac}`)),
    "a solicitation from a random link-local address": packet(ICMP, solicit(b.ip6, `0101${ownMac}`), LINK_LOCAL.random),
    "an advertisement": packet(ICMP, advertise(a.ip6, `0201${ownMac}`)),
    "an advertisement without options": packet(ICMP, advertise(LINK_LOCAL.own)),
    "a router solicitation": packet(ICMP, `85000000000000000101${ownMac}`, LINK_LOCAL.own),
    "an MLD report": packet(HOP_BY_HOP, "3a000502000001008f00000000000000", LINK_LOCAL.own),
    "a packet that it forwards to a guest": { ...packet(ICMP, ECHO, "2001:db8::1"), destinationMac: b.mac },
  };
  const forged = {
    "a packet that it forwards to the gateway": { ...packet(ICMP, ECHO, "2001:db8::1"), destinationMac: "02:00:0a:c8:ff:fe" },
    "a packet that it forwards from the gateway": { ...packet(ICMP, ECHO, GATEWAY6), destinationMac: b.mac },
    "an advertisement for a forwarded address": packet(ICMP, advertise("2001:db8::1")),
    "a neighbor's address": packet(ICMP, ECHO, b.ip6),
    "a neighbor's link-local address": packet(ICMP, solicit(b.ip6), LINK_LOCAL.neighbor),
    "the gateway's link-local address": packet(ICMP, solicit(b.ip6, `0101${ownMac}`), LINK_LOCAL.gateway),
    "data from a random link-local address": packet(ICMP, ECHO, LINK_LOCAL.random),
    "a solicitation from the gateway": packet(ICMP, solicit(b.ip6, `0101${ownMac}`), GATEWAY6),
    "a solicitation with another MAC address": packet(ICMP, solicit(b.ip6, `0101${otherMac}`)),
    "a probe for a neighbor's address": packet(ICMP, solicit(b.ip6), "::"),
    "an advertisement for the gateway": packet(ICMP, advertise(GATEWAY6, `0201${ownMac}`)),
    "an advertisement for a random link-local address": packet(ICMP, advertise(LINK_LOCAL.random)),
    "an advertisement with another MAC address": packet(ICMP, advertise(a.ip6, `0201${otherMac}`)),
    "an advertisement with a second option": packet(ICMP, advertise(a.ip6, `0201${ownMac}0201${otherMac}`)),
    "a router solicitation with another MAC address": packet(ICMP, `85000000000000000101${otherMac}`),
    "a router advertisement": packet(ICMP, ADVERT, LINK_LOCAL.own),
    "one behind hop-by-hop options": packet(HOP_BY_HOP, `3a00010400000000${ADVERT}`, LINK_LOCAL.own),
    "one behind destination options": packet(DESTINATION_OPTIONS, `3a00010400000000${ADVERT}`, LINK_LOCAL.own),
    "one in a fragment": packet(FRAGMENT, `3a00000000000001${ADVERT}`, LINK_LOCAL.own),
    "a first fragment that hides its protocol": packet(FRAGMENT, "3c000001000000023a01010c00000000", LINK_LOCAL.own),
    "a fragment from a neighbor's address": packet(FRAGMENT, `3a00000000000003${ECHO}`, b.ip6),
    "a redirect": packet(ICMP, `8900000000000000${hexIp(LINK_LOCAL.own)}${hexIp(GATEWAY6)}`, LINK_LOCAL.own),
    "an MLD query": packet(HOP_BY_HOP, `3a000502000001008200000000000000${hexIp("::")}`, LINK_LOCAL.own),
    "a DHCPv6 reply": packet(UDP, "02230222000c000107000000", LINK_LOCAL.own),
  };
  // Counted right after roost's filter, so that the bridge's own checks do not hide a gap.
  const watch = `table bridge seen { set labels { typeof ip6 flowlabel; flags dynamic; size 999; }
    chain c { type filter hook prerouting priority -290; ip6 daddr ff02::1 iifname "rg0ac80001" add @labels { ip6 flowlabel }; }; }`;
  t.equal(await site.sh("h1", `echo '${watch}' | nft -f -`), "");
  const all = Object.entries({ ...allowed, ...forged });
  t.equal(
    await sendPackets(
      site,
      a,
      all.map(([, one]) => one),
    ),
    "",
  );
  await site.reach("a", b.ip6);
  const labels = /elements = \{(.*?)\}/s
    .exec(await site.sh("h1", "nft list set bridge seen labels"))?.[1]
    ?.split(",")
    .map(Number);
  t.same(
    all.flatMap(([name], i) => (labels?.includes(i + 1) === true ? [name] : [])),
    Object.keys(allowed),
  );
});
