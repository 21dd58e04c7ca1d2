/**
 * Per-node options. Each can be set in the config file, the environment or a flag, in increasing order of precedence. Cluster-wide values are
 * settings (src/model/settings.ts).
 */
import { throwIfInvalid, type Violation } from "../../base/errors.ts";
import { DEFAULT_API_PORT } from "../../base/host-port.ts";
import { isCanonicalPath } from "../../base/text/sanitize.ts";
import { didYouMean } from "../../base/text/suggest.ts";
import { parseMib } from "../../base/units.ts";
import { HARDWARE_ID, isHardwareAddress } from "./host-hardware.ts";
import { isDevicePath } from "../volume/host-disk.ts";

export type ConfigKey = keyof typeof CONFIG_RULES;
export type NodeConfig = Record<ConfigKey, string>;

export interface ConfigRule {
  flag: string;
  /** Empty if the default is computed; `about` explains how. */
  initial: string;
  expected: string;
  about: string;
  valid: (text: string) => boolean;
}

const MAX_PLUGINS = 16;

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

export const CONFIG_RULES = {
  data: {
    flag: "--data <dir>",
    initial: "/var/lib/roost",
    expected: "an absolute path",
    about: "Directory for the node's data: identity, state, logs and the local socket. Keep nothing else in it.",
    valid: (text) => text.startsWith("/"),
  },
  name: {
    flag: "--name <name>",
    initial: "",
    expected: "lowercase letters, digits and dashes",
    about: "Name of the node. Defaults to the hostname. To change it later, use `roost node rename`.",
    valid: isLabel,
  },
  listen: {
    flag: "--listen <ip[:port]>",
    initial: `0.0.0.0:${DEFAULT_API_PORT}`,
    expected: "an address, with or without a port",
    about: `Address that the API listens on (TLS). The default port is ${DEFAULT_API_PORT}; traffic between nodes uses the next port.`,
    valid: isHost,
  },
  advertise: {
    flag: "--advertise <ip[:port]>",
    initial: "",
    expected: "an address, with or without a port",
    about:
      "Address that other nodes use to reach this one. Defaults to the listen address, or to the host's primary address if the listen address is 0.0.0.0.",
    valid: isHost,
  },
  zone: {
    flag: "--zone <zone>",
    initial: "",
    expected: "lowercase letters, digits and dashes",
    about: "Availability zone of the first node. A joining node gets its zone from the join token.",
    valid: (text) => text === "" || isLabel(text),
  },
  labels: {
    flag: "--labels <k=v,...>",
    initial: "",
    expected: "comma-separated key=value pairs",
    about: "Labels to assign to the node when it joins.",
    valid: (text) => text === "" || text.split(",").every((pair) => /^[a-z0-9][a-z0-9._/-]*=[^,=]*$/.test(pair)),
  },
  driver: {
    flag: "--driver <kind>",
    initial: "libvirt",
    expected: "libvirt, script or simulated",
    about:
      "Hypervisor driver. With libvirt, the node waits until libvirt responds. The script driver runs VMs through the plugin that `--driver-program` names. The simulated driver runs no real VMs, so you can try roost without a hypervisor.",
    valid: oneOf("libvirt", "script", "simulated"),
  },
  driverProgram: {
    flag: "--driver-program <file>",
    initial: "",
    expected: "an absolute path",
    about: "Plugin that runs this node's VMs. Required by `--driver script`. See `roost docs plugins`.",
    valid: (text) => isCanonicalPath(text),
  },
  plugins: {
    flag: "--plugins <file,...>",
    initial: "",
    expected: `up to ${MAX_PLUGINS} comma-separated absolute paths`,
    about: "Plugins that this node runs as host probes, as cloud drivers and to import images. See `roost docs plugins`.",
    valid: (text) => text.split(",").length <= MAX_PLUGINS && text.split(",").every((path) => isCanonicalPath(path)),
  },
  libvirtUri: {
    flag: "--libvirt-uri <uri>",
    initial: "qemu:///system",
    expected: "a libvirt URI",
    about: "Connection URI for libvirt.",
    valid: (text) => /^[a-z+]+:\/\//.test(text),
  },
  acceleration: {
    flag: "--acceleration <mode>",
    initial: "auto",
    expected: "auto, kvm or emulation",
    about:
      "How libvirt runs VMs. With auto, the node starts no VMs until a test guest has run on KVM, and emulates them only if /dev/kvm is missing. kvm skips the test, and never emulates. emulation is at least ten times slower.",
    valid: oneOf("auto", "kvm", "emulation"),
  },
  guardian: {
    flag: "--guardian <kind>",
    initial: "auto",
    expected: "auto, file, watchdog, softdog or none",
    about:
      "Mechanism that resets the host if both the agent and the keeper fail. softdog uses the kernel's softdog module. watchdog also uses a hardware watchdog in addition, if there is a suitable one. file relies on an init or service manager that locks <data>/run/guardian and reads it every 50ms. " +
      "auto means watchdog if softdog is loaded. Without a guardian, an unreachable node's VMs fail over only after it is fenced.",
    valid: (text) => /^(?:auto|file|none|watchdog|softdog)$/.test(text),
  },
  memory: {
    flag: "--memory <size>",
    initial: "",
    expected: "a size such as 16GiB, or a number of MiB",
    about:
      "Memory available to VMs on this node, such as 16GiB. Defaults to the host's memory, less what is reserved for the host. A number without a unit is interpreted as MiB.",
    valid: (text) => text === "" || parseMemoryOption(text) !== null,
  },
  poolDirs: {
    flag: "--pool-dirs <dir,...>",
    initial: "/var/lib/roost,/srv,/mnt,/var/lib/libvirt/images",
    expected: "comma-separated absolute paths",
    about:
      "Directories on this host that may contain pools or importable images. API users cannot access files anywhere else. " +
      "Inside the data directory, only `volumes` may contain pools.",
    valid: (text) => text.split(",").every((path) => isCanonicalPath(path)),
  },
  hostDevices: {
    flag: "--host-devices <device,...>",
    initial: "",
    expected: "comma-separated IDs such as pci:10de:2204 or usb:046d:c52b, or addresses such as 0000:01:00.0 or 1-2",
    about: "PCI and USB devices that VMs may take from this host. API users cannot pass any others through. See `roost docs host-devices`.",
    valid: (text) => text.split(",").every((word) => HARDWARE_ID.test(word) || isHardwareAddress(word)),
  },
  blockDevices: {
    flag: "--block-devices <path,...>",
    initial: "",
    expected: "comma-separated paths in /dev",
    about: "Block devices of this host that admins may give to VMs as disks. Prefer the names in /dev/disk/by-id, which survive a reboot.",
    valid: (text) => text.split(",").every(isDevicePath),
  },
  webCertificate: {
    flag: "--web-certificate <file>",
    initial: "",
    expected: "an absolute path",
    about:
      "PEM file with the certificate, chain and key for the web UI and the REST API. Without it, browsers show a warning because they do not trust the cluster's CA. " +
      "The file is reloaded when it changes.",
    valid: (text) => text === "" || text.startsWith("/"),
  },
  backupTo: {
    flag: "--backup-to <dir|command>",
    initial: "",
    expected: "an absolute path, or | followed by a command",
    about:
      "Destination for the state backups that this node creates: a directory on a mounted share, or `| command`, which receives the file's path in " +
      "$ROOST_BACKUP. Only voters create state backups. Set this on two of them, so that backups continue when one is down.",
    valid: (text) => text === "" || isCanonicalPath(text) || /^\|\s*\S/.test(text),
  },
  raftTickMs: {
    flag: "--raft-tick-ms <ms>",
    initial: "100",
    expected: "10 to 1000",
    about:
      "Raft tick interval. The leader sends a heartbeat every tick, and the other nodes elect a new leader after 10 to 20 missed heartbeats. Must be the same on all nodes.",
    valid: (text) => /^\d{2,4}$/.test(text) && Number(text) >= 10 && Number(text) <= 1_000,
  },
  simulatedCpus: {
    flag: "--simulated-cpus <n[/numa]>",
    initial: "",
    expected: "CPUS or CPUS/NUMA_NODES, such as 8/2",
    about:
      "Number of CPUs that the simulated driver reports, optionally followed by a slash and the number of NUMA nodes. Defaults to the host's CPUs in one NUMA node.",
    valid: (text) => /^[1-9]\d{0,3}(?:\/[1-9]\d{0,2})?$/.test(text),
  },
  logLevel: {
    flag: "--log-level <level>",
    initial: "info",
    expected: "debug, info, warn or error",
    about: "Minimum severity of log messages.",
    valid: oneOf("debug", "info", "warn", "error"),
  },
  logFormat: {
    flag: "--log-format <format>",
    initial: "auto",
    expected: "auto, text or json",
    about: "Log format. auto writes text to the systemd journal and JSON to files.",
    valid: oneOf("auto", "text", "json"),
  },
} satisfies Record<string, ConfigRule>;

export const CONFIG_KEYS = Object.keys(CONFIG_RULES) as ConfigKey[];

/** An option's name in the config file. It is the name of its flag: `simulated-cpus`. */
export function fileKey(key: ConfigKey): string {
  return CONFIG_RULES[key].flag.replace(/^--(\S+).*$/, "$1");
}

/** `--simulated-cpus`, as users write it. */
export function flagName(key: ConfigKey): string {
  return `--${fileKey(key)}`;
}

/** An option's environment variable: `ROOST_SIMULATED_CPUS`. */
export function envName(key: ConfigKey): string {
  return `ROOST_${fileKey(key).toUpperCase().replaceAll("-", "_")}`;
}

/** Finds an option by either spelling, `simulated-cpus` or `simulatedCpus`. */
export function findConfigKey(written: string): ConfigKey | null {
  return CONFIG_KEYS.find((key) => [key, fileKey(key)].includes(written)) ?? null;
}

/** Options that become part of a node's identity when it is made. */
export const IDENTITY_KEYS = ["name", "listen", "advertise", "zone", "labels"] as const satisfies ConfigKey[];
export type IdentityKey = (typeof IDENTITY_KEYS)[number];
export const isIdentityKey = (key: ConfigKey): key is IdentityKey => IDENTITY_KEYS.some((one) => one === key);

/** They change too often to be saved, so the system service takes them only from its config file. */
export const LOG_KEYS = ["logLevel", "logFormat"] as const satisfies ConfigKey[];

type SavedKey = Exclude<ConfigKey, "data" | IdentityKey | (typeof LOG_KEYS)[number]>;
const isSavedKey = (key: ConfigKey): key is SavedKey => key !== "data" && !isIdentityKey(key) && !LOG_KEYS.some((one) => one === key);
/** `roost up` and `roost join` save all other options in the data directory. The system service gets no flags, and would silently lack them. */
export const SAVED_KEYS = CONFIG_KEYS.filter(isSavedKey);
export type SavedOptions = Partial<Record<SavedKey, string>>;

/** Passing this as a flag's value clears the saved value. */
export const RESET_VALUE = "default";

/** Config file locations; the first that exists wins. The second is the system-wide file from the Debian package. */
export function configPaths(data: string): string[] {
  return [`${data}/config.yaml`, ...(data === CONFIG_RULES.data.initial ? ["/etc/roost/config.yaml"] : [])];
}

/** A config file with every option documented and commented out. */
export function configTemplate(): string {
  const options = CONFIG_KEYS.filter((key) => key !== "data").map((key) => {
    const { about, expected, initial } = CONFIG_RULES[key];
    const text = `${about} Expected: ${expected}.`.replace(/(?=.{99})(.{1,98}) /g, "$1\n# ");
    return `# ${text}\n#${fileKey(key)}: ${initial}\n`;
  });
  return [
    "# Configuration for the node on this host. `roost up` flags and environment variables such as ROOST_MEMORY take precedence.\n",
    ...options,
  ].join("\n");
}

const SAVED_OPTIONS_FILE = "options.json";

export function savedOptionsPath(data: string): string {
  return `${data}/${SAVED_OPTIONS_FILE}`;
}

export interface ResolvedConfig {
  values: NodeConfig;
  /** Where each value comes from, for `roost config list`. */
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
 * @throws `invalid` with all unknown keys and invalid values
 */
export function resolveConfig({ kept = {}, file = {}, env, flags }: ConfigSources): ResolvedConfig {
  const violations: Violation[] = [];
  const inFile: Partial<Record<ConfigKey, unknown>> = {};
  for (const [written, value] of Object.entries(file)) {
    const key = findConfigKey(written);
    const known = CONFIG_KEYS.map(fileKey);
    const field = `config file: ${written}`;
    if (key === null) violations.push({ field, message: `unknown key${didYouMean(written, known)}; valid keys: ${known.join(", ")}` });
    else if (Object.hasOwn(inFile, key))
      violations.push({ field, message: `${fileKey(key)} is specified twice, with different spellings` });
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
    take(env[envName(key)], "environment", envName(key));
    if (!forgets) take(flags[key], "flag", flagName(key));
    if (!isSavedKey(key)) continue;
    const source: string = sources[key];
    const given = source === "flag" || source === "environment" ? values[key] : forgets ? rule.initial : known;
    if (given !== rule.initial) keep[key] = given;
  }
  throwIfInvalid(violations, "list all options with `roost config list`");
  return { values: values as NodeConfig, sources: sources as ResolvedConfig["sources"], kept: keep };
}

/** Returns flags that give another roost process the same options regardless of its environment. Omits node identity options. */
export function toFlags(values: NodeConfig): string[] {
  return CONFIG_KEYS.filter((key) => !isIdentityKey(key)).flatMap((key) => {
    const value = values[key];
    const flag = `--${fileKey(key)}`;
    // A flag cannot be empty, but it can clear the saved value.
    if (value === "") return isSavedKey(key) ? [flag, RESET_VALUE] : [];
    return [flag, value];
  });
}

/** The local socket of the daemon that uses this data directory. */
export function socketPath(data: string): string {
  return `${data}/roost.sock`;
}
