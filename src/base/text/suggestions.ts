/**
 * The commands that a message suggests, as data. Messages put each command in backticks, and the API sends its parts along with the text, so that
 * no client has to know the CLI's grammar. test/cli/suggested-commands.test.ts compares this grammar with the CLI's.
 */

export interface Suggestion {
  /** As it appears in the message, without the backticks. */
  text: string;
  /** The words after `roost`, such as `backup store create`. */
  command: string;
  /** Without the placeholders, such as `NAME`, which the user has to fill in. */
  arguments: string[];
  /** By name, without the dashes. Empty for a flag, and for a placeholder. */
  options: Record<string, string>;
}

/** The commands that have subcommands. */
// oxfmt-ignore
export const COMMAND_GROUPS: ReadonlySet<string> = new Set([
  "alert", "audit", "backup", "backup schedule", "backup store", "certificate", "cloud", "cluster", "cluster address", "cluster recovery-key",
  "config", "context", "datacenter", "driver", "firewall", "ha", "host-device", "image", "ip", "lb", "lease", "limits", "nat-gateway", "network",
  "node", "node fencing", "onehost", "onevm", "onevnet", "peering", "policy", "pool", "port-forward", "receiver", "recovery", "retention",
  "schedule", "scheduler", "service", "settings", "snapshot", "state", "storage", "storage disk", "subscription", "task", "template",
  "terraform", "token", "trash", "usage", "user", "user provider", "user token", "user totp", "vdc", "vm", "volume", "vpn", "vpn peer", "zone",
]);

/**
 * Splits a message so that its `backticked` parts have the odd indexes. A message repeats what a user has entered as a JSON string, and backticks
 * in there are just text.
 */
export function splitBackticks(text: string): string[] {
  const parts: string[] = [];
  let end = 0;
  for (const { 0: whole, 1: code, index } of text.matchAll(/"(?:[^"\\]|\\.)*"|`([^`]+)`/g)) {
    if (code === undefined) continue;
    parts.push(text.slice(end, index), code);
    end = index + whole.length;
  }
  return [...parts, text.slice(end)];
}

/** Each command once, in the order of the texts. */
export function listSuggestions(...texts: readonly (string | undefined)[]): Suggestion[] {
  const quoted = texts.flatMap((text = "") => splitBackticks(text).filter((part, i) => i % 2 === 1 && part.startsWith("roost ")));
  return [...new Set(quoted)].map(toSuggestion);
}

function toSuggestion(text: string): Suggestion {
  const [head = "", ...flags] = text.split(/ --?(?=[a-z])/);
  const words = head.split(" ").slice(1);
  let length = 1;
  while (COMMAND_GROUPS.has(words.slice(0, length).join(" ")) && /^[a-z][a-z-]*$/.test(words[length] ?? "")) length++;
  const options = flags.map((flag) => {
    const [name = "", ...values] = flag.split(" ");
    return [name, values.filter(isValue).join(" ")] as const;
  });
  return {
    text,
    command: words.slice(0, length).join(" "),
    arguments: words.slice(length).filter(isValue),
    options: Object.fromEntries(options),
  };
}

function isValue(word: string): boolean {
  return !/^[A-Z][A-Z_:=/.]+$|^…$/.test(word);
}
