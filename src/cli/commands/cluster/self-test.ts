/** roost cluster test: proves the cluster with canary VMs. */
import { sleep } from "../../../base/async/timeout.ts";
import { asRoostError, invalid, isRetryable } from "../../../base/errors.ts";
import { formatList } from "../../../base/text/words.ts";
import type { GetSelfTestResponse__Output, SelfTestResult__Output } from "../../../gen/roost/v1/self_test.ts";
import { type Session, startGivenTimeout } from "../../client/session.ts";
import type { RoostCommand } from "../../command.ts";
import { EXIT, Exit } from "../../exit.ts";
import { type AcceptOption, createAcceptOption, readConsents } from "../../input/accept.ts";
import { confirm, YES } from "../../input/confirm.ts";
import { type Io, printChanges, printNote, statePainter } from "../../io.ts";
import { formatColumns } from "../../output/format.ts";
import { formatTime } from "../../output/time.ts";

interface TestOptions extends AcceptOption {
  network?: string;
  store?: string;
  disruptive?: string;
  last?: boolean;
  cancel?: boolean;
  yes?: boolean;
  wait: boolean;
}

const POLL_MS = 1_000;
/** The cleanup waits for a failed node, and so does the test while there is no leader. The command does not. */
const PATIENCE_MS = 60_000;

const paintStatus = statePainter({ passed: "green", failed: "red", skipped: "dim" });

export function addSelfTestCommand(cluster: RoostCommand, io: Io): void {
  cluster
    .command("test")
    .summary("Prove that the hosts, storage and network work")
    .description(
      "Test every node and pool with tiny canary VMs: boot, disks, snapshots, backups, live migration and guest traffic, and each host's clock, system disk, ports and fencing. It is safe in production. Exits with status 1 if a check fails.",
    )
    .option("--network <name>", "Network whose traffic to test (default: default)")
    .option("--store <name>", "Backup store to test (default: the first)")
    .option("--disruptive <node>", "Instead, hang this drained node until its watchdog resets the host, and time a failover")
    .addOption(createAcceptOption())
    .option("--last", "Show the current or last test instead of starting one")
    .option("--cancel", "End the running test")
    .option("--no-wait", "Return immediately while the test continues")
    .option(...YES)
    .sessionAction(async (session, options: TestOptions) => {
      const { network, store, disruptive, last = false, cancel = false, yes = false, wait } = options;
      if (Number(last) + Number(cancel) + Number((network ?? store ?? disruptive) !== undefined) > 1)
        throw invalid(last ? "--last" : "--cancel", "cannot be combined with other options");
      if (last)
        return await printResults(session, await session.call("SelfTestService", "GetSelfTest", { consistency: session.consistency }));
      if (cancel) {
        await session.call("SelfTestService", "CancelSelfTest", {});
        return io.out("The self-test was cancelled. Its canaries are being deleted.\n");
      }
      const warning = `This resets the host of ${disruptive} without a shutdown. Whatever else is running on it stops too.`;
      await confirm(io, disruptive === undefined ? [] : [warning], `Reset ${disruptive}?`, yes);
      const started = await session.call("SelfTestService", "StartSelfTest", {
        network,
        store,
        disruptiveNode: disruptive,
        accept: readConsents(options),
      });
      const text = "The self-test has started. See its results with `roost cluster test --last`.\n";
      await (wait ? printResults(session, await follow(session)) : session.printResult("StartSelfTestResponse", started, text));
    });
}

async function follow(session: Session): Promise<GetSelfTestResponse__Output> {
  const { io, call } = session;
  const checkTimeout = startGivenTimeout(session, "waiting for the self-test", "it continues; see it with `roost cluster test --last`");
  const report = printChanges(io);
  for (let progressMs = io.nowMs(); !io.signal.aborted; await sleep(POLL_MS, io.signal)) {
    checkTimeout();
    const isOverdue = io.nowMs() - progressMs > PATIENCE_MS;
    try {
      const answer = await call("SelfTestService", "GetSelfTest", {});
      if (answer.test?.state === "running") progressMs = io.nowMs();
      else if (answer.test?.state === "done" || isOverdue) return answer;
      report(answer.test?.state === "running" ? answer.test.summary : "Deleting the canaries");
    } catch (thrown) {
      if (!io.signal.aborted && (isOverdue || !isRetryable(asRoostError(thrown).fault))) throw thrown;
    }
  }
  io.err("The self-test continues. See it with `roost cluster test --last`, or end it with `roost cluster test --cancel`.\n");
  throw new Exit(EXIT.interrupted);
}

async function printResults(session: Session, answer: GetSelfTestResponse__Output): Promise<void> {
  const { io } = session;
  const { test, nodes } = answer;
  if (test === null)
    return await session.printResult("GetSelfTestResponse", answer, "There has been no self-test. Run `roost cluster test`.\n");
  const table = formatColumns(test.results, [
    { header: "NODE", cell: ({ node }) => node },
    { header: "CHECK", cell: ({ check }) => check },
    { header: "POOL", cell: ({ pool }) => pool },
    { header: "RESULT", cell: ({ status }) => paintStatus(io, status) },
    { header: "DETAILS", cell: ({ message }) => message },
  ]);
  const failures = test.results.filter(({ status }) => status === "failed");
  const remedies = [...Map.groupBy(failures, ({ hint }) => hint)].map(([hint, results]) => `Fix for ${formatChecks(results)}: ${hint}\n`);
  const passes = [...Map.groupBy(nodes, ({ passedAtMs }) => passedAtMs)].map(
    ([atMs, group]) =>
      `${formatList(group.map(({ name }) => name).toSorted())} ${atMs === 0 ? "never passed" : `last passed at ${formatTime(atMs)}`}.\n`,
  );
  await session.printResult(
    "GetSelfTestResponse",
    answer,
    [table, remedies.join(""), `${test.summary}.\n${passes.join("")}`].filter(Boolean).join("\n"),
  );
  if (test.state === "cleaning-up") printNote(io, "warning", `the cluster is still deleting ${formatList(test.leftovers)}`);
  if (test.outcome !== "passed" && test.outcome !== "") throw new Exit(EXIT.failed);
}

function formatChecks(results: readonly SelfTestResult__Output[]): string {
  return formatList([...new Set(results.map(({ check, node }) => `${check} on ${node}`))]);
}
