/** Words of Proxmox VE, Incus and virsh, for people who type them out of habit. Words that mean exactly the same are aliases of the commands instead. */
import type { Command } from "commander";

/** What roost calls it. A group has some of these commands, or none. */
const ALIASES: Readonly<Record<string, readonly string[]>> = {
  add: ["create", "import"],
  clone: ["create"],
  config: ["set"],
  define: ["create"],
  delete: ["remove"],
  // virsh turns a VM off, Proxmox VE deletes it.
  destroy: ["force-shutdown", "delete"],
  download: ["import"],
  evacuate: ["drain"],
  exec: ["ssh"],
  launch: ["create"],
  maintenance: ["drain"],
  new: ["create"],
  remove: ["delete"],
  reset: ["force-restart"],
  resize: ["set"],
  resume: ["unpause"],
  rm: ["remove"],
  run: ["create"],
  show: ["list"],
  status: ["show"],
  suspend: ["pause"],
  upload: ["import"],
};

/** What `roost WORD` may mean where the word belongs to no VM. */
const TOP_LEVEL_ALIASES: Readonly<Record<string, string>> = { bridge: "network", status: "cluster show", storage: "pool" };

/** Commands that the unknown word may mean, as they are typed after those of the group. */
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
