/** roost cluster reboot. */
import { Option } from "commander";
import { sleep } from "../../../base/async/timeout.ts";
import { invalid, precondition } from "../../../base/errors.ts";
import { ignore } from "../../../base/failures.ts";
import { parseDurationOption } from "../../../base/text/option-values.ts";
import { sanitize } from "../../../base/text/sanitize.ts";
import type { ClusterReboot__Output, RebootClusterRequest } from "../../../gen/roost/v1/cluster.ts";
import { describeReboot, listRebootPlan } from "../../../model/cluster/reboot-text.ts";
import { explainCosts } from "../../../model/disruption/cost.ts";
import { type Session, startGivenTimeout } from "../../client/session.ts";
import type { RoostCommand } from "../../command.ts";
import { type AcceptOption, createAcceptOption, readConsents } from "../../input/accept.ts";
import { confirm, YES } from "../../input/confirm.ts";
import { isDryRun, printChanges, printWarnings } from "../../io.ts";
import { EXIT, Exit, printError } from "../../exit.ts";

const POLL_MS = 1_000;
const MODES = ["status", "follow", "resume", "cancel"] as const;

type RebootOptions = Partial<Record<(typeof MODES)[number] | "allowRestart" | "yes", boolean>> &
  AcceptOption & { timeLimit?: string; wait: boolean };

export function addRebootCommand(cluster: RoostCommand): void {
  const mode = (name: string, help: string): Option => {
    const consents = name === "resume" ? [] : ["allowRestart", "accept"];
    return new Option(`--${name}`, help).conflicts([...MODES.filter((other) => other !== name), ...consents, "timeLimit"]);
  };
  cluster
    .command("reboot")
    .summary("Update and reboot all hosts, one at a time")
    .description(
      "Drain each node, run its update hook, reboot it, wait for it and the storage, and migrate its VMs back. Stops at the first problem. See `roost docs rolling-reboot`.",
    )
    .argument("[nodes...]", "Nodes to reboot, in this order (default: all)")
    .option("--dry-run", "Show what each host's turn would do and cost, without changing anything")
    .option("--allow-restart", "Shut down VMs that cannot be live-migrated, and start them on other nodes")
    .addOption(createAcceptOption())
    .option("--time-limit <duration>", "Stop if one step takes longer (default: 1h)")
    .addOption(mode("status", "Show the current or last rolling reboot"))
    .addOption(mode("follow", "Show its progress until it ends"))
    .addOption(mode("resume", "Continue after a problem, with the step that failed"))
    .addOption(mode("cancel", "Reboot no further hosts"))
    .option(...YES)
    .option("--no-wait", "Return immediately while the hosts are rebooted")
    .addHelpText(
      "after",
      "\nExamples:\n  roost cluster reboot --dry-run\n  roost cluster reboot n2 n3 --yes\n  roost cluster reboot --resume\n",
    )
    .sessionAction(async (session, nodes: string[], options: RebootOptions) => {
      const given = MODES.find((one) => options[one] === true);
      if (given !== undefined && nodes.length > 0) throw invalid(`--${given}`, "cannot be combined with nodes");
      if (given === undefined && isDryRun(session.io)) return await printPlan(session, toRequest(nodes, options));
      const { reboot: first } = await send(session, nodes, options);
      if (isDryRun(session.io) && (given === "resume" || given === "cancel")) return;
      const follows = options.wait && given !== "status" && given !== "cancel";
      const reboot = follows ? await follow(session, first) : first;
      if (session.isStructured) await session.print(session.json("GetRebootResponse")({ reboot }));
      if (follows && reboot?.state === "stopped") {
        const error = precondition(
          "reboot-stopped",
          `${describeReboot(reboot).replace(/^T/, "t")}: ${reboot.reason}`,
          "fix the cause, then run `roost cluster reboot --resume`, with any option that the cause names; or run `roost cluster reboot --cancel`",
        );
        printError(session.io, error);
        throw new Exit(EXIT.goal);
      }
      if (!session.isStructured) session.io.out(`${reboot === null ? "There has been no rolling reboot" : formatReboot(reboot)}.\n`);
    });
}

function formatReboot(reboot: ClusterReboot__Output): string {
  return `${describeReboot(reboot)}${reboot.reason && `; ${reboot.reason}`}`;
}

async function send({ call, io }: Session, nodes: string[], options: RebootOptions): Promise<{ reboot: ClusterReboot__Output | null }> {
  if (options.status === true || options.follow === true) return await call("ClusterService", "GetReboot", {});
  if (options.cancel === true) return await call("ClusterService", "CancelReboot", {});
  const request = toRequest(nodes, options);
  const { allowRestart, accept } = request;
  if (options.resume === true) return await call("ClusterService", "ResumeReboot", { allowRestart, accept });
  if (options.yes !== true) {
    const { plan } = await call("ClusterService", "RebootCluster", { ...request, dryRun: true });
    await confirm(
      io,
      ["This updates and reboots these hosts, one at a time:", ...listRebootPlan(plan)],
      "Start the rolling reboot?",
      false,
    );
  }
  const { reboot, plan } = await call("ClusterService", "RebootCluster", request);
  if (options.yes === true) printWarnings(io, explainCosts(plan.flatMap(({ costs }) => costs)));
  return { reboot };
}

function toRequest(nodes: string[], options: RebootOptions): RebootClusterRequest {
  const limitMs = parseDurationOption("--time-limit", options.timeLimit);
  return { nodes, limitMs, allowRestart: options.allowRestart === true, accept: readConsents(options) };
}

async function printPlan({ call, printResult }: Session, request: RebootClusterRequest): Promise<void> {
  const { plan } = await call("ClusterService", "RebootCluster", request);
  const lines = ["Would reboot the hosts one at a time:", ...listRebootPlan(plan).map(sanitize)];
  await printResult("RebootClusterResponse", { plan }, lines.map((line) => `${line}\n`).join(""));
}

/** The serving node reboots too, so this outlasts a lost connection. */
async function follow(session: Session, first: ClusterReboot__Output | null): Promise<ClusterReboot__Output | null> {
  const { io, call } = session;
  const checkTimeout = startGivenTimeout(session, "waiting for the rolling reboot", "it continues; run `roost cluster reboot --follow`");
  const report = printChanges(io);
  let reboot = first;
  if (reboot?.state === "running")
    report("The cluster continues without this command. Run `roost cluster reboot --follow` on any node to watch it again.");
  while (reboot?.state === "running" && !io.signal.aborted) {
    report(formatReboot(reboot));
    checkTimeout();
    await sleep(POLL_MS, io.signal);
    ({ reboot } = await call("ClusterService", "GetReboot", {}).catch(ignore(["unavailable", "timeout"], { reboot })));
  }
  return reboot;
}
