/** Finds the concurrency settings that are set but have no effect. Pure. */
import { formatList } from "../../base/text/words.ts";
import type { Finding } from "../health/finding.ts";
import { listPresentDevices } from "../network/devices.ts";
import { defaultSettings, type SettingKey } from "../settings.ts";
import type { View } from "../view.ts";
import { DEVICE_KINDS } from "./device-jobs.ts";
import { parseLimitKey } from "./limit-settings.ts";
import { computeConnection } from "./limits.ts";
import { CLOUD_TRAITS, type CloudDriverName } from "../cloud/cloud.ts";

/** The general settings that depend on what the cluster has. */
const CONDITIONAL_KEYS = ["openSession.byvdc", "device.openSession", "device.openSession.byvdc"] as const;

const NO_DEVICE = "the cluster has no network device (a firewall, load balancer, port forward, floating IP or NAT gateway)";

/** Returns why the setting has no effect, or "" if it has one or is not set. */
export function explainIgnoredLimit(view: View, key: string): string {
  const general = CONDITIONAL_KEYS.find((one) => one === key);
  if (general !== undefined) {
    const isSet = view.cluster !== null && view.cluster.settings[general] !== defaultSettings()[general];
    return isSet ? explain(view, general, null) : "";
  }
  const limit = parseLimitKey(key);
  return limit === null || view.cluster?.limits?.[key] === undefined ? "" : explain(view, limit.base, limit.kind);
}

/** @param kind the setting's prefix, or null for a general setting */
function explain(view: View, base: SettingKey, kind: string | null): string {
  if (base.startsWith("backup."))
    return [...view.backupStores.values()].some(({ name }) => name === kind) ? "" : `there is no backup store named ${kind}`;
  const hosts = [...view.nodes.values()].filter((node) => node.state !== "removed" && node.witness !== true && node.info !== null);
  const nodes = hosts.filter(({ info }) => kind === null || info?.driver === kind);
  const clouds = [...view.clouds.values()].filter(({ driver }) => kind === null || driver === kind);
  if (kind !== null && clouds[0] !== undefined) return explainForCloud(view, base, clouds[0].driver);
  if (kind !== null && Object.hasOwn(CLOUD_TRAITS, kind)) return `no cloud uses the ${kind} driver`;
  if (base === "openSession.byvdc" && clouds.some(({ driver }) => CLOUD_TRAITS[driver].vdcs)) return "";
  if (base.startsWith("device.")) {
    const present: string[] = listPresentDevices(view);
    if (kind === null) return present.length > 0 ? "" : NO_DEVICE;
    if (present.includes(kind)) return "";
    return DEVICE_KINDS.some((device) => device === kind)
      ? `nothing is configured on the ${kind} device`
      : `there is no device named ${kind}; the devices are ${formatList(DEVICE_KINDS)}`;
  }
  if (nodes.length === 0) return kind === null ? "" : `no node uses the ${kind} driver`;
  const isOff = kind !== null && view.cluster?.limits?.[`${kind}.${base}`] === "false";
  if (base !== "openSession.byvdc" || isOff || nodes.some((node) => computeConnection(view, node).vdcs)) return "";
  return `the ${nodes[0]?.info?.driver} driver does not support vdcs and ${NO_DEVICE}, so the limit applies per node`;
}

function explainForCloud(view: View, base: SettingKey, driver: CloudDriverName): string {
  const { devices, vdcs } = CLOUD_TRAITS[driver];
  if (base.startsWith("device."))
    return devices
      ? `${driver} manages both VMs and devices, so ${driver}.openSession applies to both`
      : `the ${driver} driver has no devices`;
  const isIgnored = base === "openSession.byvdc" && !vdcs && view.cluster?.limits?.[`${driver}.${base}`] !== "false";
  return isIgnored ? `the ${driver} driver does not support vdcs, so the limit applies per cloud` : "";
}

export function ignoredLimitFindings(view: View): Finding[] {
  return [...CONDITIONAL_KEYS, ...Object.keys(view.cluster?.limits ?? {}).toSorted()].flatMap((key): Finding[] => {
    const what = explainIgnoredLimit(view, key);
    const todo = `reset it with \`roost settings reset ${key}\`; see \`roost docs tasks\``;
    return what === "" ? [] : [{ code: "ignored-setting", severity: "warning", where: "cluster", subject: key, what, do: todo }];
  });
}
