/** Suggestions for people who type Proxmox VE, Incus or virsh commands out of habit. Exact synonyms are command aliases instead. */
import type { Command } from "commander";

/** Foreign verb → roost verbs. Only those that the command group has are suggested. */
const ALIASES: Readonly<Record<string, readonly string[]>> = {
  add: ["create", "import"],
  clone: ["create"],
  config: ["set"],
  define: ["create"],
  // In virsh this powers a VM off; in Proxmox VE it deletes the VM.
  destroy: ["stop", "delete"],
  download: ["import"],
  evacuate: ["drain"],
  exec: ["ssh"],
  launch: ["create"],
  maintenance: ["drain"],
  managedsave: ["suspend"],
  new: ["create"],
  remove: ["delete"],
  reset: ["restart"],
  resize: ["set"],
  run: ["create"],
  show: ["list"],
  status: ["show"],
  upload: ["import"],
};

/** Foreign nouns → top-level roost commands. */
const TOP_LEVEL_ALIASES: Readonly<Record<string, string>> = { bridge: "network", storage: "pool" };

/** Returns the commands that an unknown word may have meant, relative to `group`. */
export function suggestCommands(word: string, group: Command): string[] {
  const has = (at: Command, name: string): boolean => at.commands.some((one) => one.name() === name || one.aliases().includes(name));
  const within = (at: Command): string[] => (Object.hasOwn(ALIASES, word) ? (ALIASES[word] ?? []).filter((name) => has(at, name)) : []);
  if (group.parent !== null) return within(group);
  if (Object.hasOwn(TOP_LEVEL_ALIASES, word)) return [TOP_LEVEL_ALIASES[word] ?? ""];
  // `roost start web1`
  const vm = group.commands.find((one) => one.name() === "vm");
  if (vm === undefined) return [];
  return (has(vm, word) ? [word] : within(vm)).map((name) => `vm ${name}`);
}
