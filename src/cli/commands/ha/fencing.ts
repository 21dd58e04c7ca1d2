/** roost node fence, roost node fencing … */
import { invalid, RoostError } from "../../../base/errors.ts";
import { parseDuration } from "../../../base/units.ts";
import type { NodeFencing__Output, TestedFenceDevice__Output, WatchNodeResponse__Output } from "../../../gen/roost/v1/node.ts";
import type { RoostCommand } from "../../command.ts";
import { EXIT, Exit } from "../../exit.ts";
import { colorize, type Io } from "../../io.ts";
import { formatTime } from "../../output/time.ts";
import { type Column, printList } from "../../output/format.ts";
import type { Session } from "../../client/session.ts";
import { watchWithRetry } from "../../client/watch.ts";

interface SetOptions {
  agent: string;
  option?: string[];
  secretFile?: string;
  device?: string;
  level?: string;
  timeLimit?: string;
  unchecked?: boolean;
}

/** Reads `k=v` pairs; `k=@FILE` reads the value from a file. */
async function readPairs(io: Io, texts: readonly string[]): Promise<Record<string, string>> {
  const found: Record<string, string> = {};
  for (const text of texts) {
    const at = text.indexOf("=");
    if (at < 1) throw invalid("--option", `expected key=value or key=@FILE, not ${JSON.stringify(text)}`);
    const value = text.slice(at + 1);
    found[text.slice(0, at)] = value.startsWith("@") ? await readText(io, value.slice(1)) : value;
  }
  return found;
}

async function readText(io: Io, path: string): Promise<string> {
  try {
    return path === "-" ? await io.readStdin() : await io.readFile(path);
  } catch (error) {
    throw new RoostError({ kind: "not-found", what: "file", name: path }, undefined, { cause: error });
  }
}

/** Reads lines `key=value`. Empty lines and those with # are left out. Errors do not show the text of a line. */
async function readSecrets(io: Io, path: string): Promise<Record<string, string>> {
  const found: Record<string, string> = {};
  for (const [i, line] of (await readText(io, path)).split(/\r?\n/).entries()) {
    if (line.trim() === "" || line.startsWith("#")) continue;
    const at = line.indexOf("=");
    if (at < 1) throw invalid("--secret-file", `line ${i + 1} of ${path} is not key=value, such as password=…`);
    found[line.slice(0, at).trim()] = line.slice(at + 1);
  }
  return found;
}

interface DeviceRow {
  fencing: NodeFencing__Output;
  device: NodeFencing__Output["devices"][number];
  first: boolean;
}

function formatOptions({ options, secretNames }: DeviceRow["device"]): string {
  const shown = Object.entries(options).map(([key, value]) => `${key}=${value.includes("\n") ? "…" : value}`);
  return [...shown, ...secretNames.map((key) => `${key}=***`)].join(" ");
}

function formatAttempt(io: Io, { attempt }: NodeFencing__Output): string {
  if (attempt === null) return "never";
  const color = attempt.state === "done" ? "green" : attempt.state === "failed" ? "red" : "yellow";
  return `${colorize(io, color, attempt.state)} ${formatTime(attempt.startedAtMs)}`;
}

function columns(io: Io): Column<DeviceRow>[] {
  return [
    { header: "NODE", cell: ({ fencing }) => fencing.node },
    { header: "LEVEL", cell: ({ device }) => String(device.level), right: true },
    { header: "DEVICE", cell: ({ device }) => device.name },
    { header: "AGENT", cell: ({ device }) => device.agent },
    { header: "OPTIONS", cell: ({ device }) => formatOptions(device) },
    { header: "LIMIT", cell: ({ device }) => `${device.timeoutMs / 1000}s`, right: true, wide: true },
    { header: "LAST FENCING", cell: ({ fencing, first }) => (first ? formatAttempt(io, fencing) : "") },
  ];
}

async function listFencing(session: Session, node: string): Promise<NodeFencing__Output[]> {
  const { nodes } = await session.call("NodeService", "ListFencing", { node, consistency: session.consistency });
  return nodes;
}

/** Waits for the end of the attempt, and prints each step. */
async function followAttempt(session: Session, node: string, attempt: number): Promise<void> {
  const { io } = session;
  const startMs = io.nowMs();
  const tell = (text: string): void =>
    io.err(`${colorize(io, "dim", `+${((io.nowMs() - startMs) / 1000).toFixed(1)}s`, "err")} ${node}: ${text}\n`);
  let lastPrinted = 0;
  let executor = "";
  const open = (limits: { signal: AbortSignal; timeoutMs: number }): AsyncIterable<WatchNodeResponse__Output> =>
    session.client.watch("NodeService", "WatchNode", { node }, limits);
  for await (const { fencing } of watchWithRetry(session, startMs + session.waitMs, open)) {
    const now = fencing?.attempt ?? null;
    if (now === null || now.id !== attempt) {
      io.err(`${node}: another attempt has begun, or its devices were unset\n`);
      throw new Exit(EXIT.goal);
    }
    const fresh = now.steps.filter((step) => step.atMs > lastPrinted);
    for (const step of fresh) tell(step.node === "" ? step.text : `${step.node}: ${step.text}`);
    lastPrinted = fresh.at(-1)?.atMs ?? lastPrinted;
    if (now.executor !== executor && now.executor !== "") tell(`try ${now.tries} by ${now.executor}`);
    executor = now.executor;
    if (now.state === "done") return;
    if (now.state !== "open") {
      io.err(`${node}: ${now.state}\n`);
      throw new Exit(EXIT.goal);
    }
  }
  throw new RoostError(
    { kind: "timeout", what: `fencing ${node}`, afterMs: session.waitMs },
    `the attempt continues; \`roost node fencing list ${node}\` shows it`,
  );
}

export function addFencingCommands(node: RoostCommand, io: Io): void {
  node
    .command("fence <node>")
    .description("make sure that a node that does not answer is off, so that its VMs may start elsewhere at once")
    .option("--confirmed", "you have made sure that the machine is off; no power device is used")
    .option("--no-wait", "return at once, without waiting for the result")
    .addHelpText(
      "after",
      [
        "",
        "The node's power devices (roost node fencing set) switch it off, and must then report that it is off.",
        "If the node answers and only its hypervisor does not, use --confirmed: the node then ends those VMs itself that can run elsewhere.",
      ].join("\n"),
    )
    .sessionAction(async (session, name: string, options: { confirmed?: boolean; wait: boolean }) => {
      const request = { node: name, confirmed: options.confirmed ?? false, requestId: io.newId() };
      const answer = await session.call("NodeService", "FenceNode", request);
      const nodeName = answer.node?.name ?? name;
      if (!request.confirmed && options.wait) await followAttempt(session, nodeName, answer.attempt);
      const { node: row } = await session.call("NodeService", "GetNode", { node: nodeName, consistency: session.consistency });
      if (request.confirmed && row?.state !== "fenced")
        io.err(`${nodeName} answers: it ends its VMs itself, and each starts elsewhere as soon as it has ended\n`);
      if (session.isStructured) return session.print(session.json("FenceNodeResponse")({ ...answer, node: row }));
      io.out(`${nodeName}: ${row?.state ?? ""}\n`);
    });

  const fencing = node.command("fencing").description("power devices that can switch nodes off");
  fencing
    .command("list [node]")
    .alias("ls")
    .description("devices of all nodes, or of one, and the last attempts")
    .sessionAction(async (session, name: string | undefined) => {
      const found = await listFencing(session, name ?? "");
      if (session.isStructured) return session.print(found.map(session.json("NodeFencing")));
      const rows = found.flatMap((one) => one.devices.map((device, i): DeviceRow => ({ fencing: one, device, first: i === 0 })));
      await printList(io, session.format, rows, columns(io), (row) => session.json("NodeFencing")(row.fencing));
      if (name === undefined) return;
      for (const step of found[0]?.attempt?.steps ?? [])
        io.out(`  ${formatTime(step.atMs)}  ${step.node === "" ? "" : `${step.node}: `}${step.text}\n`);
    });
  fencing
    .command("set <node>")
    .description("add a power device to a node; roost first asks it for its power state")
    .requiredOption("--agent <name>", "redfish, or a fence agent such as fence_ipmilan")
    .option("--option <key=value...>", "an option of the agent; key=@FILE reads the value from a file")
    .option("--secret-file <file>", "file with lines key=value, such as password=…, which are never shown again; - reads standard input")
    .option("--device <name>", "name of the device, if the node has several (default: the agent's name)")
    .option("--level <n>", "all devices of a level must be off; if one is not, the next level is tried", "1")
    .option("--time-limit <duration>", "how long the device may take until it reports off", "30s")
    .option("--unchecked", "add the device without asking it for its power state")
    .addHelpText(
      "after",
      "\nExamples:\n  roost node fencing set n1 --agent redfish --option ip=10.0.0.5 username=roost fingerprint=… --secret-file FILE\n" +
        "  roost node fencing set n2 --agent fence_ipmilan --option ip=10.0.0.6 username=roost lanplus=1 --secret-file FILE",
    )
    .sessionAction(async (session, name: string, options: SetOptions) => {
      const limit = parseDuration(options.timeLimit ?? "");
      if (!limit.ok) throw invalid("--time-limit", `expected ${limit.expected}`);
      const level = Number(options.level);
      if (!Number.isInteger(level)) throw invalid("--level", "expected a number from 1");
      const device = {
        name: options.device ?? "",
        level,
        agent: options.agent,
        options: await readPairs(io, options.option ?? []),
        secrets: options.secretFile === undefined ? {} : await readSecrets(io, options.secretFile),
        timeoutMs: limit.value,
      };
      const request = { node: name, device, skipValidation: options.unchecked ?? false, requestId: io.newId() };
      const { fencing: row } = await session.call("NodeService", "SetFencing", request);
      if (row === null) return;
      if (session.isStructured) return session.print(session.json("NodeFencing")(row));
      io.out(`${row.node}: ${row.devices.map((one) => `${one.name} (level ${one.level})`).join(", ")}\n`);
    });
  fencing
    .command("unset <node> [device]")
    .description("remove a power device from a node, or all of them")
    .sessionAction(async (session, name: string, device: string | undefined) => {
      await session.call("NodeService", "UnsetFencing", { node: name, device: device ?? "", requestId: io.newId() });
    });
  fencing
    .command("test <node>")
    .description("ask a node's power devices for their state; the node that answers this call asks them")
    .sessionAction(async (session, name: string) => {
      const answer = await session.call("NodeService", "TestFencing", { node: name });
      const shown: Column<TestedFenceDevice__Output>[] = [
        { header: "LEVEL", cell: (one) => String(one.level), right: true },
        { header: "DEVICE", cell: (one) => one.name },
        { header: "AGENT", cell: (one) => one.agent },
        { header: "POWER", cell: (one) => one.power },
        { header: "PROBLEM", cell: (one) => (one.problem === "" ? "" : colorize(io, "red", one.problem)) },
      ];
      await session.printList("TestedFenceDevice", answer.devices, shown);
      if (answer.devices.some((one) => one.problem !== "")) throw new Exit(EXIT.failed);
    });
}
