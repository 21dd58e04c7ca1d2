/** roost node drain, undrain: empties a node for maintenance, and ends this again. */
import { invalid, notFound } from "../../../base/errors.ts";
import { formatList } from "../../../base/text/format-list.ts";
import { formatDuration, parseDuration } from "../../../base/units.ts";
import type { DrainStep__Output, Drain__Output, Node__Output } from "../../../gen/roost/v1/node.ts";
import type { RoostCommand } from "../../command.ts";
import { EXIT, Exit } from "../../exit.ts";
import { colorize, type Io } from "../../io.ts";
import type { Session } from "../../client/session.ts";
import { watchWithRetry } from "../../client/watch.ts";

interface DrainOptions {
  dryRun?: boolean;
  deadline?: string;
  allowRestart?: boolean;
  parallel?: string;
  abort?: boolean;
  wait?: boolean;
  watch?: boolean;
}

type NodeAction = (session: Session, names: string[], call: (id: string) => Promise<{ node: Node__Output | null }>) => Promise<void>;

export function addDrainCommands(node: RoostCommand, io: Io, change: NodeAction): void {
  const undrain = (session: Session, names: string[]): Promise<void> =>
    change(session, names, (id) => session.call("NodeService", "UndrainNode", { node: id, requestId: io.newId() }));
  node
    .command("drain <node>")
    .description("empty a node for maintenance: its VMs move away while they run; undrain ends this")
    .option("--dry-run", "show what would happen to each VM, and change nothing")
    .option("--deadline <duration>", "give up after this time, and leave the node as it was before")
    .option("--allow-restart", "shut down VMs that cannot move while they run, and start them elsewhere")
    .option("--parallel <n>", "how many VMs move at the same time", "2")
    .option("--abort", "the same as undrain")
    .option("-w, --wait", "wait until no VM runs there")
    .option("--watch", "as --wait, and print which VMs are left and what prevents them from moving")
    .sessionAction(async (session, name: string, options: DrainOptions) => {
      if (options.abort === true) return await undrain(session, [name]);
      const limit = options.deadline === undefined ? null : parseDuration(options.deadline);
      if (limit?.ok === false) throw invalid("--deadline", `expected a duration such as 10m, not ${JSON.stringify(options.deadline)}`);
      const parallel = Number(options.parallel);
      if (!Number.isInteger(parallel) || parallel < 1) throw invalid("--parallel", "expected a number from 1");
      const { allowRestart = false } = options;
      const wish = { node: name, limitMs: limit?.ok === true ? limit.value : 0, allowRestart, parallel, requestId: io.newId() };
      const answer = await session.call("NodeService", "DrainNode", wish);
      if (options.dryRun === true) return await printSteps(session, answer.steps);
      const waits = options.wait === true || options.watch === true;
      if (waits) await waitForDrained(session, name);
      const now = waits ? await getNode(session, name) : answer.node;
      if (now === null) return;
      if (session.isStructured) return await session.print(session.json("Node")(now));
      io.out(`${now.name}: ${now.state}\n`);
    });
  node
    .command("undrain <node...>")
    .description("end a drain, whether it was finished or not; the nodes are as they were before")
    .sessionAction((session, names: string[]) => undrain(session, names));
}

export function formatDrain(drain: Drain__Output, nowMs: number): string {
  const by = `by ${drain.actor}, for ${formatDuration(Math.max(0, nowMs - drain.startedAtMs))}`;
  const limit = drain.limitMs === 0 ? "" : ` of ${formatDuration(drain.limitMs)}`;
  const blocked = drain.blocked.map(({ vm, reasons }) => `${vm} cannot leave: ${reasons.join("; ")}`);
  return [drain.done ? `done, ${by}` : `${by}${limit}`, ...blocked].join("; ");
}

function printSteps(session: Session, steps: readonly DrainStep__Output[]): Promise<void> {
  return session.printList(
    "DrainStep",
    [...steps],
    [
      { header: "VM", cell: (step) => step.vm },
      { header: "WOULD", cell: (step) => step.action },
      { header: "TO", cell: (step) => step.to },
      { header: "WHY", cell: (step) => step.reasons.join("; ") },
    ],
  );
}

export async function getNode(session: Session, name: string): Promise<Node__Output> {
  const { node } = await session.call("NodeService", "GetNode", { node: name, consistency: session.consistency });
  if (node === null) throw notFound("node", name);
  return node;
}

/** Prints each change: which VMs are left, and what prevents them from moving. */
async function waitForDrained(session: Session, name: string): Promise<void> {
  const { io } = session;
  const deadlineMs = io.nowMs() + session.waitMs;
  let lastPrinted = "";
  for await (const { node } of watchWithRetry(session, deadlineMs, (limits) =>
    session.client.watch("NodeService", "WatchNode", { node: name }, limits),
  )) {
    if (node === null) continue;
    if (node.drain === null) {
      io.err(`${colorize(io, "red", "error:", "err")} the drain of ${name} has ended: ${node.stateReason}\n`);
      throw new Exit(EXIT.goal);
    }
    if (node.drain.done) return;
    const blocked = node.drain.blocked.map(({ vm, reasons }) => `\n  ${vm} cannot leave: ${reasons.join("; ")}`).join("");
    const line = `${name}: ${node.vms} ${node.vms === 1 ? "VM" : "VMs"} left${blocked}`;
    if (line !== lastPrinted) io.err(`${line}\n`);
    lastPrinted = line;
    const stay = node.drain.blocked.filter(({ permanent }) => permanent).map(({ vm }) => vm);
    if (stay.length === 0 || stay.length < node.vms) continue;
    io.err(
      `${colorize(io, "red", "error:", "err")} ${name} does not get empty by waiting: only ${name} has the disks of ${formatList(stay)}\n`,
    );
    const todo = `move the disks as said above, or shut down: roost vm shutdown ${stay.join(" ")}; the drain continues until roost node undrain ${name}`;
    io.err(`${colorize(io, "cyan", "hint:", "err")} ${todo}\n`);
    throw new Exit(EXIT.goal);
  }
  io.err(`${colorize(io, "red", "error:", "err")} ${name} is not empty yet; the drain continues\n`);
  throw new Exit(EXIT.goal);
}
