import { MONITOR_PORT } from "../../../base/host-port.ts";
import type { NetworkAddress } from "../../volume/disk.ts";
import type { PoolDriver } from "../driver.ts";

const MONITOR = /^(?:v[12]:)?(?:\[([\da-f:.]+)\]|([a-z\d][a-z\d.-]*))(?::(\d{1,5}))?(?:\/0)?$/i;
const CEPH_NAME = /^\w[\w.-]{0,99}$/;
/** The types `aes` and `aes256k`. */
const KEY = /^(?:AQ[A-Za-z\d+/]{36}=|Ag[A-Za-z\d+/]{57})=$/;

export const RBD_DRIVER: PoolDriver = {
  label: "Existing Ceph cluster (RBD)",
  about: "raw images in a Ceph pool",
  settings: {
    monitors: {
      about: "monitor addresses, as in `mon_host` of ceph.conf, such as 10.0.0.1,10.0.0.2,10.0.0.3",
      isMutable: true,
      validate: (text) => (parseMonitors(text) === null ? "expected monitor addresses, such as 10.0.0.1,10.0.0.2:3300" : null),
    },
    pool: {
      about: "name of the Ceph pool, such as roost",
      label: "Ceph pool",
      validate: (name) => (CEPH_NAME.test(name) ? null : "expected the name of a Ceph pool, such as roost"),
    },
    user: {
      about: "Ceph user without `client.`, such as roost",
      validate: (name) => (CEPH_NAME.test(name) && !name.startsWith("client.") ? null : "expected a user without `client.`, such as roost"),
    },
    key: {
      about: "the user's key, as printed by `ceph auth get-key`",
      isSecret: true,
      validate: (key) => (KEY.test(key) ? null : "expected 40 or 60 characters, as printed by `ceph auth get-key`"),
    },
  },
  hasFiles: false,
  hasQcow2: false,
  isRemote: true,
  hasNetworkDisks: true,
  findsOtherPools: true,
  fencesWrites: true,
  hasForeignVolumes: false,
  hasLunId: false,
};

/** Returns null unless the text is in the format of Ceph's `mon_host`. Of a monitor's addresses in brackets, the first is used. */
export function parseMonitors(text: string): NetworkAddress["hosts"] | null {
  const addresses = text.trim().replaceAll(/\[(v[12]:(?:\[[^[\],]*\])?[^[\],]*)(?:,v[12]:(?:\[[^[\],]*\])?[^[\],]*)*\]/g, "$1");
  const hosts: NetworkAddress["hosts"] = [];
  for (const address of addresses.split(/[, ;]+/)) {
    const [, ipv6, name = ipv6, port = MONITOR_PORT] = MONITOR.exec(address) ?? [];
    if (name === undefined || Number(port) < 1 || Number(port) > 65_535) return null;
    if (ipv6 !== undefined && !URL.canParse(`http://[${ipv6}]`)) return null;
    hosts.push({ name, port: Number(port) });
  }
  return hosts;
}
