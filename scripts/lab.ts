/** Runs N nodes on this machine, for trying out roost and injecting faults. See `npm run lab -- help`. */
import { spawnSync } from "node:child_process";
import { parseArgs } from "node:util";
import { asRoostError, precondition } from "../src/base/errors.ts";
import { environmentLine, formCluster } from "./lab/cluster.ts";
import type { CutDirection } from "./lab/backend.ts";
import { DEFAULT_BASE, Lab } from "./lab/lab.ts";
import type { KillTarget, LabNode, PauseTarget } from "./lab/node.ts";

const HELP = `Run a lab of N nodes on this machine, each with its own network, libvirtd and data directory.

  npm run lab -- COMMAND [--base DIR]          (or: node scripts/lab.ts COMMAND …)

  up [--nodes 3] [--subnet 10.78.0] [--debian 12,13] [--replace] [--loopback]
                               Create the nodes and power them on, with libvirtd but no agent. --debian gives each
                               node's release, and the last one repeats (default: this machine's)
  cluster                      Start the agents, form a cluster, and print the export line for your shell
  status                       Show each node's power, network, processes and VMs
  exec NODE -- CMD…            Run a command on a node (default: a shell)
  kill NODE [WHAT]             Send SIGKILL to agent, keeper, libvirtd, qemu or all (default: all, the whole node)
  start NODE                   Power on a node, which also starts its agent
  start-agent NODE             Start the agent from its data directory
  stop-agent NODE              Stop the agent gracefully
  start-libvirtd NODE          Start libvirtd
  pause|resume NODE [WHAT]     Send SIGSTOP or SIGCONT to agent, keeper, libvirtd, all (default: agent and keeper) or host (every process)
  cut NODE [--one-way in|out]  Disconnect a node, or drop only its inbound or outbound traffic
  heal NODE                    Reconnect a node
  serial NODE VM               Print a VM's serial log from that node
  down                         Stop all nodes and delete the lab

The lab is stored in ${DEFAULT_BASE}. Use --base to run a separate lab in another directory.`;

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    base: { type: "string", default: process.env["ROOST_LAB"] ?? DEFAULT_BASE },
    nodes: { type: "string", default: "3" },
    subnet: { type: "string" },
    debian: { type: "string" },
    replace: { type: "boolean", default: false },
    loopback: { type: "boolean", default: false },
    "one-way": { type: "string" },
    help: { type: "boolean", short: "h", default: false },
  },
});

const startedMs = performance.now();
const progress = (line: string): void => console.log(`[${((performance.now() - startedMs) / 1000).toFixed(1).padStart(5)} s] ${line}`);

async function main(): Promise<number> {
  const [command = "help", ...rest] = positionals;
  const open = (): Promise<Lab> => Lab.open(values.base);
  const node = async (): Promise<LabNode> => {
    if (rest[0] === undefined) throw precondition("lab", `${command} requires a node name`, "specify a node, such as n1");
    return (await open()).node(rest[0]);
  };
  if (values.help || command === "help") {
    console.log(HELP);
    return 0;
  }
  switch (command) {
    case "up": {
      const subnet = values.subnet === undefined ? {} : { subnet: values.subnet };
      const ground = values.loopback ? { ground: "loopback" as const } : {};
      const { base, replace, debian } = values;
      const lab = await Lab.up({ nodes: Number(values.nodes), base, replace, isPersistent: true, debian, progress, ...subnet, ...ground });
      await status(lab);
      return 0;
    }
    case "cluster": {
      const lab = await open();
      await formCluster(lab, progress);
      console.log(environmentLine(lab));
      return 0;
    }
    case "status":
      await status(await open());
      return 0;
    case "exec": {
      const [tool = "", ...args] = (await node()).inside(rest.length > 1 ? rest.slice(1) : ["sh"]);
      return spawnSync(tool, args, { stdio: "inherit" }).status ?? 255;
    }
    case "kill": {
      const target = oneOf<KillTarget>(rest[1] ?? "all", ["agent", "keeper", "libvirtd", "qemu", "all"]);
      progress(`killed ${await (await node()).kill(target)} processes`);
      return 0;
    }
    case "start":
      await (await node()).powerOn();
      progress(`${rest[0]} is powered on`);
      return 0;
    case "start-agent":
      await (await node()).startAgent();
      progress("agent started");
      return 0;
    case "stop-agent":
      await (await node()).stopAgent();
      progress("agent stopped");
      return 0;
    case "start-libvirtd":
      await (await node()).startLibvirtd();
      progress("libvirtd started");
      return 0;
    case "pause":
    case "resume": {
      const target = oneOf<PauseTarget>(rest[1] ?? "all", ["agent", "keeper", "libvirtd", "all", "host"]);
      const one = await node();
      progress(`${await (command === "pause" ? one.pause(target) : one.resume(target))} processes ${command}d`);
      return 0;
    }
    case "cut":
      await (await node()).cut(oneOf<CutDirection>(values["one-way"] ?? "both", ["in", "out", "both"]));
      return 0;
    case "heal":
      await (await node()).heal();
      return 0;
    case "serial":
      process.stdout.write(await (await node()).serialLog(rest[1] ?? ""));
      return 0;
    case "down":
      progress((await Lab.downAt(values.base)) ? "lab deleted" : `no lab found in ${values.base}`);
      return 0;
    default:
      console.error(`unknown command ${JSON.stringify(command)}\n\n${HELP}`);
      return 2;
  }
}

function oneOf<T extends string>(word: string, words: readonly T[]): T {
  const found = words.find((one) => one === word);
  if (found === undefined) throw precondition("lab", `${JSON.stringify(word)} is not one of ${words.join(", ")}`);
  return found;
}

async function status(lab: Lab): Promise<void> {
  console.log(
    `lab in ${lab.base}, ${lab.ground === "namespaces" ? `network ${lab.subnet}.0/24` : "on loopback, simulated VMs"}, shared directory ${lab.sharedDir}`,
  );
  for (const node of lab.nodes) {
    const address = node.place.port === null ? node.ip : `${node.ip}:${node.place.port}`;
    if (!node.isOn()) {
      console.log(`${node.name}  ${address}  ${node.powerNote()}`);
      continue;
    }
    const net = await node.network();
    const wire = net.in && net.out ? "connected" : net.in ? "outbound blocked" : net.out ? "inbound blocked" : "disconnected";
    const runs = (["agent", "keeper", "libvirtd"] as const).map((kind) => {
      const [one] = node.processes(kind);
      return one === undefined ? `no ${kind}` : `${kind} ${one.pid}${one.state === "T" ? " (stopped)" : ""}`;
    });
    const vms = node.qemuProcesses().map((qemu) => qemu.domain || qemu.uuid);
    console.log(`${node.name}  ${address}  on, ${wire}  ${runs.join(", ")}  VMs: ${vms.join(", ") || "none"}`);
  }
}

try {
  process.exitCode = await main();
} catch (error) {
  const told = asRoostError(error);
  console.error(`lab: ${told.message}`);
  if (told.hint !== undefined) console.error(told.hint);
  process.exitCode = 1;
}
