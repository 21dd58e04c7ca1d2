/**
 * From `roost vm create --image` to the guest's SSH greeting, with where the time goes, beside bare qemu-img and virsh. ROUNDS.
 *
 * `npm run bench -- create [ROUNDS]`, as root. A lab of three nodes and the tiny guest. The two take turns on the same node. virsh gets the domain
 * that roost has made, with the same seed and address, so the guests do the same work. Times are by this machine's wall clock.
 */
// @smoke 1
import { writeFile } from "node:fs/promises";
import { loadavg } from "node:os";
import { join } from "node:path";
import { ensureGuest } from "../../scripts/guest.ts";
import { roostCommand } from "../../scripts/lab/agent.ts";
import { clusterForTest } from "../support/real/e2e.ts";

const rounds = Number(process.argv[2] ?? 5);
const LIMIT = { timeoutMs: 300_000 };
const STEPS = ["command accepted", "placed", "disk made", "CPUs run", "command returns", "SSH greets"] as const;
/** Since the command was typed, ms. */
type Times = Partial<Record<(typeof STEPS)[number], number>>;

interface Shown {
  id: string;
  addresses: { ip: string }[];
  history: { state: string; atMs: number }[];
}

const { diskPath } = await ensureGuest(console.log);
const ends: (() => Promise<void>)[] = [];
try {
  await main();
} finally {
  for (const end of ends) await end();
}

async function main(): Promise<void> {
  const test = { teardown: (end: () => Promise<void>) => void ends.push(end), comment: console.log, ok: () => {}, passing: () => true };
  const cluster = await clusterForTest(test, "create-bench");
  await cluster.sampler.stop();
  const node = cluster.node(1);
  /** Runs the commands on the node. Returns the time before the first, and after each. */
  const timed = async (...commands: string[]): Promise<number[]> => {
    const script = ["true", ...commands].map((command) => `{ ${command}; } >&2; date +%s%3N`).join("\n");
    return (await node.must(["bash", "-ec", script], LIMIT)).trim().split("\n").map(Number);
  };
  const greets = (ip: string): string => `until read -t 20 < /dev/tcp/${ip}/22; do sleep 0.05; done 2> /dev/null`;
  // The kernel asks for an address once a second, which would hide smaller differences.
  await node.must("echo 50 | tee /proc/sys/net/ipv4/neigh/*/retrans_time_ms");
  await cluster.must(["image", "import", "tiny", diskPath, "--wait"]);
  const all: { roost: Times; bare: Times }[] = [];
  // The first round fills caches, and does not count.
  for (let round = 0; round <= rounds; round++) {
    const name = `web${round}`;
    const create = `${roostCommand().join(" ")} vm create ${name} --image tiny --cpus 1 --memory 256MiB --node ${node.name} --wait`;
    const [typedMs = 0, returnedMs = 0] = await timed(create);
    const { id, addresses, history } = await cluster.json<Shown>(["vm", "show", name]);
    const ip = addresses[0]?.ip ?? "";
    const [, greetedMs = 0] = await timed(greets(ip));
    const at = (state: string): number => (history.find((entry) => entry.state === state)?.atMs ?? NaN) - typedMs;
    const roost: Times = {
      "command accepted": at("pending"),
      placed: at("prolog"),
      "disk made": at("boot"),
      "CPUs run": at("running"),
      "command returns": returnedMs - typedMs,
      "SSH greets": greetedMs - typedMs,
    };

    const disk = join(cluster.lab.sharedDir, "bare.qcow2");
    const xml = join(cluster.lab.sharedDir, "bare.xml");
    await writeFile(xml, withoutRoost(await node.must(["virsh", "dumpxml", "--migratable", id]), disk));
    // Paused, the VM keeps its lease on this node. Its port is deleted, so that the bare domain can have the name.
    await cluster.must(["vm", "pause", name, "--wait"]);
    await node.must(`ip link delete dev "$(virsh -q domiflist ${id} | awk '{ print $1; exit }')"`);
    // With the old entry the node would send SYNs to a guest that still boots, and wait longer after each.
    await node.must(`ip neighbour flush to ${ip}`);
    const copy = `qemu-img convert -f raw -O qcow2 ${diskPath} ${disk}; qemu-img resize ${disk} 20G; chown libvirt-qemu ${disk}`;
    const [beganMs = 0, ...after] = await timed(copy, `virsh create ${xml}`, greets(ip));
    const [made = 0, runs = 0, greeted = 0] = after.map((ms) => ms - beganMs);
    await node.must(`virsh destroy bare && rm ${disk}`);
    await cluster.must(["vm", "delete", name, "--now", "--yes", "--wait"]);
    if (round > 0) all.push({ roost, bare: { "disk made": made, "CPUs run": runs, "command returns": runs, "SSH greets": greeted } });
  }
  print(all);
}

function withoutRoost(xml: string, disk: string): string {
  return xml
    .replace(/<name>.*/, "<name>bare</name>")
    .replace(/<uuid>.*/, "")
    .replace(/<metadata>[^]*<\/metadata>/, "")
    .replace(/<source file='[^']*'/, `<source file='${disk}'`)
    .replaceAll(/<log file='[^']*'/g, `<log file='${disk}.log'`);
}

function print(all: readonly { roost: Times; bare: Times }[]): void {
  const line = (first: string, cells: string[]): void => console.log(first.padEnd(18) + cells.map((cell) => cell.padStart(22)).join(""));
  console.log(`ms since the command was typed: median (least-most) of ${rounds} rounds; load ${loadavg()[0]?.toFixed(1)}`);
  line("", ["roost", "qemu-img + virsh", "more", "ratio"]);
  const median = (sorted: number[]): number => sorted[sorted.length >> 1] ?? NaN;
  const text = (sorted: number[]): string => `${median(sorted)} (${sorted[0]}-${sorted.at(-1)})`;
  for (const step of STEPS) {
    const of = (who: "roost" | "bare"): number[] => all.flatMap((round) => round[who][step] ?? []).toSorted((a, b) => a - b);
    const ours = of("roost");
    const bare = of("bare");
    const beside = [text(bare), String(median(ours) - median(bare)), (median(ours) / median(bare)).toFixed(2)];
    line(step, [text(ours), ...(bare.length === 0 ? [] : beside)]);
  }
}
