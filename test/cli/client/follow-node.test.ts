/** `node drain --wait` and `node fence` follow the node as it changes: every line comes of a change, none of a look at the clock. */
import t from "tap";
import type { Command } from "../../../src/state/commands.ts";
import { type CliHost, cliHost } from "../../support/api/cli.ts";

/** Runs `words`; each time they tell something that has the next text, its change is made. */
async function told(host: CliHost, words: string[], steps: [string, () => Promise<unknown>][]): Promise<{ code: number; err: string }> {
  let err = "";
  const left = [...steps];
  const ran = await host.run(words, {
    nowMs: Date.now,
    err: (text) => {
      err += text;
      if (left[0] !== undefined && err.includes(left[0][0])) void left.shift()?.[1]();
    },
  });
  t.same(
    left.map(([text]) => text),
    [],
    `all was told: ${err}`,
  );
  return { code: ran.code, err: err.replaceAll(/\+\d+\.\ds/g, "+<s>") };
}

t.test("a drain is followed until the node is empty", async (t) => {
  const host = await cliHost(3);
  t.teardown(() => host.close());
  const { store, nodeIds } = host.cluster;
  const nodeId = nodeIds[1] ?? "";
  const report = (done: boolean, blocked: string[]): Promise<unknown> => {
    const rows = blocked.map((name) => ({ vmId: name, name, reasons: ["its disks are local"] }));
    return store.propose({ type: "node.drain-report", nodeId, done, blocked: rows, restarted: [] }, { actor: "leader", term: 1 });
  };
  const watched = await told(
    host,
    ["node", "drain", "n2", "--wait"],
    [
      ["0 VMs left\n", () => report(false, ["web"])],
      ["web cannot migrate", () => report(true, [])],
    ],
  );
  t.same(watched, { code: 0, err: "n2: 0 VMs left\nn2: 0 VMs left\n  web cannot migrate: its disks are local\n" });

  await host.run(["node", "undrain", "n2"]);
  const ended = await told(host, ["node", "drain", "n2", "--wait"], [["0 VMs left\n", () => host.run(["node", "undrain", "n2"])]]);
  t.equal(ended.code, 8);
  t.match(ended.err, /the drain of n2 was cancelled/);
  const late = await told(host, ["node", "drain", "n2", "--wait", "--timeout", "1s"], []);
  t.equal(late.code, 8);
  t.match(late.err, /timed out waiting for n2 to drain; the drain continues/);
});

t.test("a fence attempt is followed step by step", async (t) => {
  const host = await cliHost(3);
  t.teardown(() => host.close());
  const { store, nodeIds, fencing } = host.cluster;
  const [executorId = "", nodeId = ""] = nodeIds;
  fencing.power = () => Promise.resolve("on");
  host.files.set("bmc.txt", "password=x\n");
  const set = await host.run("node fencing set n2 --agent redfish --option ip=10.0.0.5 username=roost --secret-file bmc.txt".split(" "));
  t.equal(set.code, 0, set.err);
  await store.propose({ type: "node.suspect", nodeId, silentMs: 1_500 }, { actor: "leader", term: 1 });
  const about = (): { nodeId: string; attempt: number } => ({ nodeId, attempt: store.view().fencing.get(nodeId)?.attempt?.id ?? 0 });
  const asLeader = (command: Command): Promise<unknown> => store.propose(command, { actor: "leader", term: 1 });
  const tryIt = (): Promise<unknown> => asLeader({ type: "fence.try", ...about(), executorId, newRound: false, gaveUp: null });
  const report = (count: number, off: boolean): Promise<unknown> =>
    store.propose(
      {
        type: "fence.report",
        ...about(),
        try: count,
        executorId,
        outcome: off ? { off, device: "redfish 10.0.0.5" } : { off, reason: "redfish 10.0.0.5 still reports power on" },
      },
      { actor: `node:${executorId}` },
    );
  // The attempt is there when it is followed: the first try comes of a change beside it.
  let began = false;
  const stop = store.subscribe(() => {
    if (began || store.view().fencing.get(nodeId)?.attempt?.state !== "open") return;
    began = true;
    void Promise.resolve().then(tryIt);
  });
  t.teardown(stop);
  const ran = await told(
    host,
    ["node", "fence", "n2"],
    [
      ["attempt 1, run by n1\n", () => report(1, false)],
      ["still reports power on\n", () => tryIt()],
      ["attempt 2, run by n1\n", () => report(2, true)],
    ],
  );
  t.equal(ran.code, 0);
  t.match(ran.err, /^\+<s> n2: attempt 1, run by n1\n\+<s> n2: n1: .*still reports power on\n\+<s> n2: attempt 2, run by n1\n$/);
});
