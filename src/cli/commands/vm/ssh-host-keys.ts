/**
 * What is known of a guest's SSH server: its host keys, and the account that takes the user's key. cloud-init prints both to the serial console at the
 * first boot. Nobody between can change that, so the first login can be checked, too. They are kept in a file that ssh reads.
 */

export interface GuestLogin {
  /** `ssh-ed25519 AAAA…` each. */
  keys: string[];
  /** null: not known. */
  user: string | null;
}

const HOST_KEYS_PATTERN = /-----BEGIN SSH HOST KEY KEYS-----([^]*?)-----END SSH HOST KEY KEYS-----/g;
const KEY_PATTERN = /\b(?:ssh|ecdsa)-[a-z0-9-]+ [A-Za-z0-9+/]{40,}={0,2}/g;
const USER_PATTERN = /Authorized keys from \S+ for user ([a-z_][a-z0-9_.-]*)/g;

/** @param printed on the serial console; the last keys count, because a guest can get new ones */
export function parseGuestLogin(printed: string): GuestLogin {
  const keys = [...printed.matchAll(HOST_KEYS_PATTERN)].at(-1)?.[1] ?? "";
  return { keys: keys.match(KEY_PATTERN) ?? [], user: [...printed.matchAll(USER_PATTERN)].at(-1)?.[1] ?? null };
}

/** The same after a rerun, which makes new keys. A node where the VM was before still has the old ones in its log, so only the last boot counts. */
export function parseRerunLogin(printed: string): GuestLogin {
  return { ...parseGuestLogin(printed), keys: parseGuestLogin(printed.split("running 'init-local'").at(-1) ?? "").keys };
}

/** True while cloud-init sets the guest up. The SSH server listens by then, but keys and account are printed only at the end. */
export function isCloudInitRunning(printed: string): boolean {
  return [...printed.matchAll(/Cloud-init v\. \S+ (running|finished)/g)].at(-1)?.[1] === "running";
}

/** @param file in OpenSSH's format, with the VM's id as the host, and the account as comment */
export function readKnownHost(file: string, vmId: string): GuestLogin {
  const lines = file.split("\n").filter((line) => line.startsWith(`${vmId} `));
  const words = lines.map((line) => line.split(" "));
  return { keys: words.map(([, kind, key]) => `${kind} ${key}`), user: words.find((line) => line.length > 3)?.[3] ?? null };
}

/** The file with these keys of the VM, and no others. */
export function updateKnownHosts(file: string, vmId: string, { keys, user }: GuestLogin): string {
  const others = file.split("\n").filter((line) => line !== "" && !line.startsWith(`${vmId} `));
  return [...others, ...keys.map((key) => `${vmId} ${key}${user === null ? "" : ` ${user}`}`), ""].join("\n");
}
