/**
 * All options of one node. Each can be set in the config file, in the environment and by a flag; a later one of these wins. What the whole
 * cluster shares are settings (src/model/settings.ts), not options.
 */
import { RoostError, type Violation } from "../../base/errors.ts";
import { DEFAULT_API_PORT } from "../../base/host-port.ts";
import { isCanonicalPath } from "../../base/text/sanitize.ts";
import { didYouMean } from "../../base/text/suggest.ts";
import { parseMib } from "../../base/units.ts";

export interface NodeConfig {
  data: string;
  name: string;
  listen: string;
  advertise: string;
  zone: string;
  labels: string;
  driver: string;
  libvirtUri: string;
  guardian: string;
  memory: string;
  poolFolders: string;
  webCertificate: string;
  backupTo: string;
  simulatedCpus: string;
  raftTickMs: string;
  logLevel: string;
  logFormat: string;
}

export type ConfigKey = keyof NodeConfig;

export interface ConfigRule {
  flag: string;
  env: string;
  /** Empty if the node decides it itself; `about` says how. */
  initial: string;
  expected: string;
  about: string;
  valid: (text: string) => boolean;
}

const isLabel = (text: string): boolean => /^[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?$/.test(text);
const oneOf =
  (...choices: string[]) =>
  (text: string): boolean =>
    choices.includes(text);
const isHost = (text: string): boolean => /^(?:\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9.-]+)(?::\d{1,5})?$/.test(text);

/** MiB of the option `memory`; null if it is absent or 0. */
export function parseMemoryOption(text: string): number | null {
  const parsed = parseMib(text);
  return parsed.ok && parsed.value > 0 ? parsed.value : null;
}

export const CONFIG_RULES: Record<ConfigKey, ConfigRule> = {
  data: {
    flag: "--data <dir>",
    env: "ROOST_DATA",
    initial: "/var/lib/roost",
    expected: "an absolute path",
    about: "Folder for everything that the node writes: identity, state, logs, the local socket.",
    valid: (text) => text.startsWith("/"),
  },
  name: {
    flag: "--name <name>",
    env: "ROOST_NAME",
    initial: "",
    expected: "lower-case letters, digits and dashes",
    about: "Name of the node; the host's name if not given. It cannot be changed later.",
    valid: isLabel,
  },
  listen: {
    flag: "--listen <ip[:port]>",
    env: "ROOST_LISTEN",
    initial: `0.0.0.0:${DEFAULT_API_PORT}`,
    expected: "an address, with or without a port",
    about: `Address of the API (TLS); other nodes use the port after it. Default port ${DEFAULT_API_PORT}.`,
    valid: isHost,
  },
  advertise: {
    flag: "--advertise <ip[:port]>",
    env: "ROOST_ADVERTISE",
    initial: "",
    expected: "an address, with or without a port",
    about: "Address under which other nodes reach this one; that of listen if not given, or the host's main address if that is 0.0.0.0.",
    valid: isHost,
  },
  zone: {
    flag: "--zone <zone>",
    env: "ROOST_ZONE",
    initial: "",
    expected: "lower-case letters, digits and dashes",
    about: "Availability zone of the first node. A joining node gets its zone from the join token.",
    valid: (text) => text === "" || isLabel(text),
  },
  labels: {
    flag: "--labels <k=v,...>",
    env: "ROOST_LABELS",
    initial: "",
    expected: "key=value pairs with commas between them",
    about: "Labels of the node. Used when it joins.",
    valid: (text) => text === "" || text.split(",").every((pair) => /^[a-z0-9][a-z0-9._/-]*=[^,=]*$/.test(pair)),
  },
  driver: {
    flag: "--driver <kind>",
    env: "ROOST_DRIVER",
    initial: "libvirt",
    expected: "libvirt or simulated",
    about:
      "What runs the VMs. If libvirt does not answer yet, the node waits for it. simulated only pretends to run VMs, to try roost without a hypervisor.",
    // `auto` comes from older config files. It means libvirt.
    valid: oneOf("libvirt", "simulated", "auto"),
  },
  libvirtUri: {
    flag: "--libvirt-uri <uri>",
    env: "ROOST_LIBVIRT_URI",
    initial: "qemu:///system",
    expected: "a libvirt URI",
    about: "Which of the host's hypervisors libvirt uses.",
    valid: (text) => /^[a-z+]+:\/\//.test(text),
  },
  guardian: {
    flag: "--guardian <kind>",
    env: "ROOST_GUARDIAN",
    initial: "auto",
    expected: "auto, file, watchdog, watchdog:/dev/NAME or none",
    about:
      "What resets the host when both agent and keeper have gone: a watchdog device, or an init or service manager that reads <data>/run/guardian every 50 ms and holds a lock on it (file). " +
      "auto uses /dev/watchdog if there is one. Without a guardian the node's silence proves nothing, and its VMs are recovered only after `roost node fence`.",
    valid: (text) => /^(?:auto|file|none|watchdog(?::\/dev\/[A-Za-z0-9_-]+)?)$/.test(text),
  },
  memory: {
    flag: "--memory <size>",
    env: "ROOST_MEMORY",
    initial: "",
    expected: "a size such as 16GiB, or a number of MiB",
    about: "Memory for VMs on this node, instead of all that the host has, such as 16GiB; a number without a unit is MiB.",
    valid: (text) => text === "" || parseMemoryOption(text) !== null,
  },
  poolFolders: {
    flag: "--pool-folders <dir,...>",
    env: "ROOST_POOL_FOLDERS",
    initial: "/var/lib/roost,/srv,/mnt",
    expected: "absolute paths with commas between them",
    about:
      "Folders of this host in which pools may be, and from which images may be imported. Users of the API reach no file elsewhere. " +
      "Inside the data folder only `volumes` is for pools.",
    valid: (text) => text.split(",").every((path) => isCanonicalPath(path)),
  },
  webCertificate: {
    flag: "--web-certificate <file>",
    env: "ROOST_WEB_CERTIFICATE",
    initial: "",
    expected: "an absolute path",
    about:
      "PEM file with a certificate, its chain and its key, for the web page and REST. Without it browsers warn, because they do not know the cluster's CA. " +
      "It is read again when it changes.",
    valid: (text) => text === "" || text.startsWith("/"),
  },
  backupTo: {
    flag: "--backup-to <dir|command>",
    env: "ROOST_BACKUP_TO",
    initial: "",
    expected: "an absolute path, or | and a command",
    about:
      "Where this node puts state backups: a folder in which a share is mounted, or `| command`, which finds the file's path in " +
      "$ROOST_BACKUP. Only nodes that vote make state backups: give it to two of them, and one will do it when the other is away.",
    valid: (text) => text === "" || isCanonicalPath(text) || /^\|\s*\S/.test(text),
  },
  raftTickMs: {
    flag: "--raft-tick-ms <ms>",
    env: "ROOST_RAFT_TICK_MS",
    initial: "100",
    expected: "10 to 1000",
    about:
      "Raft's clock. The leader sends a heartbeat each tick, and the others elect a new one after 10 to 20 ticks without it. Must be the same on all nodes.",
    valid: (text) => /^\d{2,4}$/.test(text) && Number(text) >= 10 && Number(text) <= 1_000,
  },
  simulatedCpus: {
    flag: "--simulated-cpus <n[/numa]>",
    env: "ROOST_SIMULATED_CPUS",
    initial: "",
    expected: "a number of CPUs, and of NUMA nodes after a slash, such as 8/2",
    about:
      "CPUs that a node with the simulated driver reports, and after a slash the number of NUMA nodes; default: the host's CPUs, in one NUMA node.",
    valid: (text) => /^[1-9]\d{0,3}(?:\/[1-9]\d{0,2})?$/.test(text),
  },
  logLevel: {
    flag: "--log-level <level>",
    env: "ROOST_LOG_LEVEL",
    initial: "info",
    expected: "debug, info, warn or error",
    about: "Least severe log lines that are written.",
    valid: oneOf("debug", "info", "warn", "error"),
  },
  logFormat: {
    flag: "--log-format <format>",
    env: "ROOST_LOG_FORMAT",
    initial: "auto",
    expected: "auto, text or json",
    about: "How log lines are written. auto: as text into the journal of systemd, and as JSON into files.",
    valid: oneOf("auto", "text", "json"),
  },
};

export const CONFIG_KEYS = Object.keys(CONFIG_RULES) as ConfigKey[];

/** An option's name in the config file. It is the name of its flag: `simulated-cpus`. */
export function fileKey(key: ConfigKey): string {
  return CONFIG_RULES[key].flag.replace(/^--(\S+).*$/, "$1");
}

/** `--simulated-cpus`, as users write it. */
export function flagName(key: ConfigKey): string {
  return `--${fileKey(key)}`;
}

/** Finds the option that people call `simulated-cpus` or `simulatedCpus`; null if there is none. */
export function findConfigKey(written: string): ConfigKey | null {
  return CONFIG_KEYS.find((key) => key === written || fileKey(key) === written) ?? null;
}

/** Options that become part of a node's identity when it is made. */
export const IDENTITY_KEYS = ["name", "listen", "advertise", "zone", "labels"] as const satisfies ConfigKey[];
export type IdentityKey = (typeof IDENTITY_KEYS)[number];
export const isIdentityKey = (key: ConfigKey): key is IdentityKey => IDENTITY_KEYS.some((one) => one === key);

/** Options that `roost up` and `roost join` save in the data directory for later runs. The log level changes too often to be saved. */
export const SAVED_KEYS = [
  "driver",
  "libvirtUri",
  "guardian",
  "memory",
  "poolFolders",
  "webCertificate",
  "simulatedCpus",
  "raftTickMs",
] as const satisfies ConfigKey[];
type SavedKey = (typeof SAVED_KEYS)[number];
export type SavedOptions = Partial<Record<SavedKey, string>>;

/** As the value of a flag it makes roost forget the stored value. */
export const RESET_VALUE = "default";
const isSavedKey = (key: ConfigKey): key is SavedKey => SAVED_KEYS.some((one) => one === key);

/** Where a node's config file may be, the first one that exists counts. The second is the host's own, which the Debian package brings. */
export function configPaths(data: string): string[] {
  return [`${data}/config.yaml`, ...(data === CONFIG_RULES.data.initial ? ["/etc/roost/config.yaml"] : [])];
}

/** A config file that says nothing and explains all options. */
export function configTemplate(): string {
  const options = CONFIG_KEYS.filter((key) => key !== "data").map((key) => {
    const { about, expected, initial } = CONFIG_RULES[key];
    const text = `${about} Expected: ${expected}.`.replace(/(?=.{99})(.{1,98}) /g, "$1\n# ");
    return `# ${text}\n#${fileKey(key)}: ${initial}\n`;
  });
  return ["# Options of this host's node. Flags of `roost up` and variables such as ROOST_MEMORY go before them.\n", ...options].join("\n");
}

const SAVED_OPTIONS_FILE = "options.json";

export function savedOptionsPath(data: string): string {
  return `${data}/${SAVED_OPTIONS_FILE}`;
}

export interface ResolvedConfig {
  values: NodeConfig;
  /** Where each value comes from, for `roost config explain`. */
  sources: Record<ConfigKey, "default" | "kept" | "file" | "environment" | "flag">;
  /** The options to store from now on. */
  kept: SavedOptions;
}

/** Lowest precedence first. `file` is the parsed config file (keys known to `findConfigKey`); `kept` holds the saved options. */
export interface ConfigSources {
  kept?: Record<string, unknown>;
  file?: Record<string, unknown>;
  env: Record<string, string | undefined>;
  flags: Partial<Record<ConfigKey, string>>;
}

/**
 * Merges the sources.
 * @throws `invalid` with every fault: unknown keys of the file, and values that are not allowed
 */
export function resolveConfig({ kept = {}, file = {}, env, flags }: ConfigSources): ResolvedConfig {
  const violations: Violation[] = [];
  const inFile: Partial<Record<ConfigKey, unknown>> = {};
  for (const [written, value] of Object.entries(file)) {
    const key = findConfigKey(written);
    const known = CONFIG_KEYS.map(fileKey);
    const field = `config file: ${written}`;
    if (key === null) violations.push({ field, message: `unknown key${didYouMean(written, known)}; known: ${known.join(", ")}` });
    else if (Object.hasOwn(inFile, key)) violations.push({ field, message: `${fileKey(key)} is given twice, in two spellings` });
    else inFile[key] = value;
  }
  const values: Partial<NodeConfig> = {};
  const sources: Partial<ResolvedConfig["sources"]> = {};
  const keep: SavedOptions = {};
  for (const key of CONFIG_KEYS) {
    const rule = CONFIG_RULES[key];
    values[key] = rule.initial;
    sources[key] = "default";
    const take = (text: unknown, source: ResolvedConfig["sources"][ConfigKey], field: string): void => {
      if (text === undefined || text === null || text === "") return;
      const value = typeof text === "string" ? text : JSON.stringify(text);
      if (!rule.valid(value)) violations.push({ field, message: `expected ${rule.expected}, not ${JSON.stringify(value)}` });
      values[key] = value;
      sources[key] = source;
    };
    const forgets = isSavedKey(key) && flags[key] === RESET_VALUE;
    if (isSavedKey(key) && !forgets) take(Object.hasOwn(kept, key) ? kept[key] : undefined, "kept", `${SAVED_OPTIONS_FILE}: ${key}`);
    const known = values[key];
    take(inFile[key], "file", `config file: ${fileKey(key)}`);
    take(env[rule.env], "environment", rule.env);
    if (!forgets) take(flags[key], "flag", flagName(key));
    if (!isSavedKey(key)) continue;
    const source: string = sources[key];
    const given = source === "flag" || source === "environment" ? values[key] : forgets ? rule.initial : known;
    if (given !== rule.initial) keep[key] = given;
  }
  if (violations.length > 0) throw new RoostError({ kind: "invalid", violations }, "roost config explain lists all options");
  return { values: values as NodeConfig, sources: sources as ResolvedConfig["sources"], kept: keep };
}

/** Returns flags that give another roost process the same options regardless of its environment. Omits node identity options. */
export function toFlags(values: NodeConfig): string[] {
  return CONFIG_KEYS.filter((key) => !isIdentityKey(key)).flatMap((key) => {
    const value = values[key];
    // A flag cannot have an empty value, but it can make roost forget the stored one.
    if (value === "") return isSavedKey(key) ? [flagName(key), RESET_VALUE] : [];
    return [flagName(key), value];
  });
}

/** The local socket of the daemon that uses this data directory. */
export function socketPath(data: string): string {
  return `${data}/roost.sock`;
}
