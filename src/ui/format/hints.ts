/**
 * The server sends the commands that its messages name as data. This turns each into a link to the page that does the same, and each flag and field
 * path into a label. test/web/hints.test.ts fails for a suggested command that is neither here nor known to need a shell.
 */
import { capitalize } from "../../base/text/words.ts";
import { splitBackticks, type Suggestion } from "../../base/text/suggestions.ts";

/** `objectPath` is the page of one object, with `%` for its name. `verbs` are those beyond `STANDARD_VERBS`. */
type Place = readonly [title: string, path: string, verbs?: string, objectPath?: string];

const READ_VERBS = ["", "list", "show", "watch", "tasks", "runs", "drivers", "export", "lint"];
const STANDARD_VERBS = [...READ_VERBS, "create", "set", "delete", "enable", "disable"];
const VERB_LABELS: Readonly<Record<string, string>> = {
  set: "edit",
  apply: "edit",
  undelete: "restore",
  unpause: "resume",
  init: "set up",
};

const VM_VERBS =
  "logs start stop restart pause unpause suspend resume migrate move-disks move-home edit failover replace-disk enroll-certificates protect unprotect clone";

/** By the words after `roost`. */
// oxfmt-ignore
const PLACES: Readonly<Record<string, Place>> = {
  "vm": ["VMs", "/vms", VM_VERBS, "/vms/%"],
  "vm console": ["Console", "/vms", "", "/vms/%"],
  "vm import": ["Import", "/import"],
  "vm undelete": ["Trash", "/trash"],
  "top": ["Performance", "/performance"],
  "explain": ["Placement", "/vms", "", "/vms/%?tab=where"],
  "restore": ["Backups", "/backups", "", "/vms/%?tab=recovery"],
  "service": ["Services", "/services", "apply scale stop", "/services/%"],
  "node": ["Nodes", "/nodes", "drain undrain fence discover rename", "/nodes/%"],
  "token create": ["Nodes", "/nodes"],
  "cluster show": ["Nodes", "/nodes"],
  "cluster rebalance": ["Rebalancing", "/rebalancing"],
  "cluster reboot": ["Rolling reboot", "/reboot"],
  "cluster test": ["Self-test", "/self-test"],
  "task": ["Activity", "/activity?type=task", "cancel", "/tasks/%"],
  "pool": ["Pools", "/pools", "take-over"],
  "storage": ["Cluster storage", "/cluster-storage", "init recover rotate-keys"],
  "storage disk": ["Cluster storage", "/cluster-storage", "add replace"],
  "volume": ["Volumes", "/volumes", "attach detach clone import resize undelete accept-file"],
  "image": ["Images", "/images", "import"],
  "template": ["Templates", "/templates"],
  "snapshot": ["Snapshots", "/snapshots", "copy"],
  "trash": ["Trash", "/trash", "empty"],
  "recovery": ["Recovery", "/recovery", "finish"],
  "retention": ["Trash", "/trash", "release"],
  "backup": ["Backups", "/backups", "verify test detach copy get undelete"],
  "backup store": ["Backup stores", "/backup-stores", "scan gc show-key confirm-key"],
  "backup schedule": ["Backup schedules", "/backup-schedules", "run", "/resources/backup-schedule/%"],
  "schedule": ["Schedules", "/schedules", "run", "/resources/schedule/%"],
  "protection": ["Protection", "/protection"],
  "network": ["Networks", "/networks", "", "/resources/network/%"],
  "network paths": ["Reachability", "/reachability", "", "/vms/%?tab=network"],
  "firewall": ["Firewalls", "/firewalls", "", "/resources/firewall/%"],
  "ip": ["Floating IPs", "/floating-ips", "attach detach", "/resources/floating-ip/%"],
  "lb": ["Load balancers", "/load-balancers", "", "/resources/load-balancer/%"],
  "port-forward": ["Port forwards", "/port-forwards", "", "/resources/port-forward/%"],
  "nat-gateway": ["NAT gateways", "/nat-gateways", "", "/resources/nat-gateway/%"],
  "vpn": ["VPNs", "/vpns", "", "/resources/vpn/%"],
  "vpn peer": ["VPNs", "/vpns", "", "/resources/vpn-peer/%"],
  "peering": ["Peerings", "/peerings", "", "/resources/peering/%"],
  "policy": ["Policies", "/policies"],
  "host-device": ["Host devices", "/host-devices"],
  "cloud": ["Clouds", "/clouds", "abandon terminate-strays discover adopt"],
  "datacenter": ["Datacenters", "/datacenters"],
  "ha": ["HA checks", "/proof", "pause resume"],
  "what-if": ["What-if", "/what-if"],
  "doctor": ["Alerts", "/alerts"],
  "alert": ["Alerts", "/alerts", "silence"],
  "receiver": ["Alerts", "/alerts", "test"],
  "audit log": ["Audit log", "/activity?type=audit"],
  "activity": ["Activity", "/activity"],
  "certificate": ["Certificates", "/certificates", "", "/resources/certificate/%"],
  "status": ["Overview", "/"],
  "settings": ["Settings", "/settings", "reset"],
  "user": ["Users", "/users", "password revoke"],
  "user token": ["Account settings", "/account"],
  "vdc": ["Virtual datacenters", "/vdcs"],
  "docs": ["Documentation", "/docs/", "", "/docs/%"],
};

/** The options that the pages have an equivalent for, by command. A command with any other option needs a shell. */
// oxfmt-ignore
const PAGE_OPTIONS: Readonly<Record<string, string>> = {
  "backup create": "store",
  "backup delete": "now missing store",
  "backup list": "damaged trash",
  "cluster rebalance": "history",
  "cluster reboot": "cancel resume accept",
  "cluster test": "last disruptive accept",
  "explain": "why-not",
  "image import": "from-vm",
  "node delete": "dead confirmed keep-disks",
  "node drain": "accept",
  "node fence": "confirmed",
  "node set": "zone partition",
  "pool take-over": "node",
  "recovery finish": "without-firewalls",
  "restore": "disk name resume",
  "service apply": "f",
  "snapshot copy": "name",
  "storage recover": "network",
  "task list": "open",
  "token create": "zone",
  "user create": "role",
  "user set": "role vdc vm",
  "user token delete": "user",
  "vm create": "from-snapshot",
  "vm delete": "keep-volumes now",
  "vm failover": "accept-loss",
  "vm migrate": "node abort",
  "vm move-disks": "pool disk",
  "vm restart": "force",
  "vm set": "add-disk add-nic backup cdrom cpu-model cpus disk-size firmware ha max-loss memory remove-disk remove-nic save set-disk vdc",
  "vm stop": "force",
  "vm undelete": "name",
  "volume attach": "instead-of",
  "volume delete": "now",
  "volume set": "name",
};
/** They say how the CLI runs a command, and not what it does. */
const CONTROL_OPTIONS = ["yes", "wait", "dry-run"];

/** The forms of these resource kinds are derived from the same fields as their flags. */
const DERIVED_FORMS =
  /^(backup (store|schedule)|certificate|cloud|firewall|host-device|ip|lb|nat-gateway|network|peering|policy|pool|port-forward|receiver|schedule|vdc|vpn|vpn peer) (create|set)$/;

function hasPageOption(command: string, option: string): boolean {
  return DERIVED_FORMS.test(command) || [...CONTROL_OPTIONS, ...(PAGE_OPTIONS[command]?.split(" ") ?? [])].includes(option);
}

export interface HintLink {
  text: string;
  href: string;
  /** The text names a page, and not something to do there. */
  isPage: boolean;
  /** The text of its suggestion, if it is something to do. */
  command?: string;
}

/** Returns null if it takes a shell. A link opens a page or a form, and never submits anything. */
export function findHintLink({ text, command, arguments: names, options }: Suggestion): HintLink | null {
  const words = command.split(" ");
  const verb = Object.hasOwn(PLACES, command) ? "" : words.pop()!;
  const noun = words.join(" ");
  if (!Object.hasOwn(PLACES, noun) || !Object.keys(options).every((option) => hasPageOption(command, option))) return null;
  const [title, path, verbs = "", objectPath] = PLACES[noun]!;
  if (![...STANDARD_VERBS, ...verbs.split(" ")].includes(verb)) return null;
  const hasPage = objectPath !== undefined && names.length > 0 && verb !== "create";
  const href = hasPage ? objectPath.replace("%", encodeURIComponent(names[0]!)) : path;
  if (READ_VERBS.includes(verb)) return { text: hasPage ? `${title} › ${names[0]}` : title, href, isPage: true };
  const values = Object.entries(options).flatMap(([name, value]) =>
    CONTROL_OPTIONS.includes(name) ? [] : describeOption(`${name} ${value}`.trim()),
  );
  const action = capitalize([VERB_LABELS[verb] ?? verb.replaceAll("-", " "), ...names].join(" "));
  return { text: `${title} › ${action}${values.length === 0 ? "" : ` (${values.join(", ")})`}`, href, isPage: false, command: text };
}

function isPlaceholder(word: string): boolean {
  return /^[A-Z][A-Z_:=/.]+$|^…$/.test(word);
}

/** `max-loss 5m` becomes `max loss: 5m`. */
function describeOption(option: string, label?: string): string {
  const [name = "", ...words] = option.split(" ");
  const value = words.filter((word) => !isPlaceholder(word)).join(" ");
  return `${label === undefined ? name.replaceAll("-", " ") : `“${label}”`}${value && `: ${value}`}`;
}

export type HintPart = string | HintLink | { code: string };

/**
 * Splits a message at its `backticked` parts.
 * @param flagLabels the labels of the open form's fields, by their flags without dashes. Any other flag is marked as the CLI's.
 * @param suggestions by their text. Any other command is shown as it is.
 */
export function splitHint(
  text: string,
  flagLabels: Readonly<Record<string, string>>,
  suggestions: ReadonlyMap<string, Suggestion>,
): HintPart[] {
  const parts: HintPart[] = splitBackticks(text);
  let followsShellCommand = false;
  for (let i = 1; i < parts.length; i += 2) {
    const before = parts[i - 1] as string;
    const code = parts[i] as string;
    const suggestion = suggestions.get(code);
    const link = suggestion === undefined ? null : findHintLink(suggestion);
    const options = code.startsWith("--") ? code.slice(2).split(" --") : [];
    const labels = options.map((option) => flagLabels[option] ?? flagLabels[option.split(" ")[0]!]);
    if (link !== null) {
      parts[i - 1] = reword(before, { with: "under", run: link.isPage ? "open" : "use", running: "using" });
      parts[i] = link;
    } else if (options.length > 0 && !labels.includes(undefined)) {
      parts[i - 1] = reword(before, { pass: "set", passing: "setting", add: "set", omit: "clear" });
      parts[i] = options
        .map((option, at) => describeOption(Object.hasOwn(flagLabels, option) ? option.split(" ")[0]! : option, labels[at]))
        .join(" and ");
    } else {
      followsShellCommand ||= suggestion !== undefined;
      parts[i] = { code };
      if (options.length > 0 && !followsShellCommand) parts[i + 1] = ` (in the CLI)${parts[i + 1] as string}`;
    }
  }
  return parts;
}

/** Replaces the word that leads up to a command or a flag. */
function reword(text: string, words: Readonly<Record<string, string>>): string {
  return text.replace(
    new RegExp(`\\b(${Object.keys(words).join("|")})(?= $)`, "i"),
    (word) => words[word] ?? capitalize(words[word.toLowerCase()]!),
  );
}

/** `definitions[0].disks[1].size_bytes` becomes `Disk 2 size`. */
export function labelFieldPath(path: string): string {
  const words = path
    .replace(/^(--|(definitions?|vms)(\[0\])?\.)/, "")
    .replaceAll(/s?\[(\d+)\]/g, (_, index: string) => ` ${Number(index) + 1}`)
    .replaceAll(/s?\[([^\]]*)\]/g, " $1")
    .replaceAll(/(?<=[a-z])(?=[A-Z])|[._-]/g, " ")
    .toLowerCase()
    .replace(/ (ms|mib|bytes)$/, "");
  return capitalize(words.replaceAll(/\b(nic|cpu|vm|ip|mac|ha|dns|mtu|ssh|url)(?=s?\b)/g, (acronym) => acronym.toUpperCase()));
}
