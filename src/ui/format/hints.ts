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

/** The pages have no equivalent for these options. */
const SHELL_OPTIONS = ["help", "host", "fix", "components", "stale", "address", "voter", "include-held", "skip-damaged", "o"];
/** They say how the CLI runs a command, and not what it does. */
const CONTROL_OPTIONS = ["yes", "wait", "dry-run"];
/** Options of a node's agent or of the CLI itself, and those that no form has. */
const SHELL_FLAGS =
  /^--(advertise|backup-to|block-devices|boot-timeout|context|driver|from-cluster|guardian|listen|map-|no-voter|raft-|rerun|timeout|[\w-]+-file\b)/;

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
  const needsShell = SHELL_OPTIONS.some((name) => name in options) || (command === "restore" && "all" in options);
  if (!Object.hasOwn(PLACES, noun) || needsShell) return null;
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
 * @param flagLabels the labels of the open form's fields, by their flags without dashes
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
    } else if (options.length > 0 && (!labels.includes(undefined) || !(followsShellCommand || SHELL_FLAGS.test(code)))) {
      parts[i - 1] = reword(before, { pass: "set", passing: "setting", add: "set", omit: "clear" });
      parts[i] = options
        .map((option, at) =>
          describeOption(
            Object.hasOwn(flagLabels, option) ? option.split(" ")[0]! : option,
            labels[at] ?? labelFieldPath(option.split(" ")[0]!),
          ),
        )
        .join(" and ");
    } else {
      followsShellCommand ||= suggestion !== undefined;
      parts[i] = { code };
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
