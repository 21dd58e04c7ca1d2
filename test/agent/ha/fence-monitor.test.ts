import t from "tap";
import { createFenceMonitor } from "../../../src/agent/ha/fence-monitor.ts";
import { type Clock, systemClock } from "../../../src/base/clock.ts";
import { unavailable } from "../../../src/base/errors.ts";
import { checkGuarded } from "../../../src/controllers/ha/unguarded-nodes.ts";
import { createHaEvaluator } from "../../../src/controllers/ha/verdict.ts";
import { fenceDeviceFindings } from "../../../src/controllers/health/state-findings.ts";
import type { PowerFence, PowerState } from "../../../src/fencing/driver.ts";
import type { FenceDevice } from "../../../src/model/ha/fencing.ts";
import { CommandLog, diskIn, pool } from "../../state/log.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";
import { MemoryStore } from "../../support/cluster/memory-store.ts";

const instantClock: Clock = { ...systemClock, after: (_, run) => systemClock.after(0, run) };

/** n1 has the device `bmc`, and a VM that needs it. */
function setUp(clock = instantClock) {
  const log = CommandLog.withNodes(3, { keeperCannotKill: true });
  for (const [key, row] of log.state.nodes) log.state.write({ table: "nodes", key, row: { ...row, role: "voter" } });
  log.ok(pool("shared", true));
  log.running("v", "n1", { disks: [diskIn("shared")] });
  const setDevice = (name: string, level = 1) =>
    log.ok({ type: "fencing.set", nodeId: "n1", device: { name, level, agent: "redfish", options: {}, secrets: {}, timeoutMs: 1_000 } });
  setDevice("bmc");
  /** `bmc` gives these responses, and then reports that the power is on. */
  const monitor = (responses: (PowerState | "error")[], nodeId = "n2"): Promise<void> => {
    const open = async (_: string, { name }: FenceDevice): Promise<PowerFence> => ({
      name,
      off: async () => void t.fail("a test must not cut the power"),
      async status() {
        const response = (name === "bmc" ? responses.shift() : undefined) ?? "on";
        if (response === "error") throw unavailable("injected", "wrong password");
        return response;
      },
    });
    return reconcileAll(createFenceMonitor({ nodeId, store: new MemoryStore(nodeId, log.state), open, clock }));
  };
  const judge = () => createHaEvaluator(log.state)(log.vm("v")).code;
  return { log, setDevice, monitor, judge, getRow: () => log.state.fencing.get("n1")! };
}

t.test("a VM is not HA-protected while the fence device that it needs is failing", async (t) => {
  const { log, monitor, judge } = setUp();
  await monitor(["error"]);
  t.equal(judge(), "protected", "one failure does not count");
  await monitor(["error", "error"], "n1");
  t.equal(judge(), "protected", "a node does not test its own device");
  await monitor(["error", "error"]);
  t.equal(judge(), "no-proof");
  t.match(fenceDeviceFindings(log.state), [{ code: "fence-device", what: /wrong password/ }]);
  t.match(checkGuarded(log.state, log.state.nodes.get("n1")!), { todo: /repair/ });
  const { index } = log.state;
  await monitor(["error"]);
  t.equal(log.state.index, index, "the same result is not committed again");
  await monitor([]);
  t.same([judge(), fenceDeviceFindings(log.state)], ["protected", []]);
});

t.test("one level must work completely", async (t) => {
  const { setDevice, monitor, judge, getRow } = setUp();
  await monitor(["error", "error"]);
  setDevice("second-outlet");
  t.equal(judge(), "no-proof");
  setDevice("pdu", 2);
  t.equal(judge(), "protected");
  setDevice("bmc");
  t.same(getRow().failures, []);
});

t.test("a device controls the wrong machine only if it reports off twice", async (t) => {
  const { monitor, getRow } = setUp();
  await monitor(["error", "off"]);
  t.match(getRow().failures, [{ isWrongMachine: false }]);
  await monitor(["off", "off"]);
  t.match(getRow().failures, [{ isWrongMachine: true }]);
});

t.test("a result is ignored if the devices have changed, or the node has failed", async (t) => {
  const { log, getRow } = setUp();
  const { revision } = getRow();
  const failures = [{ device: "bmc", reason: "off", isWrongMachine: true }];
  log.ok({ type: "fencing.tested", nodeId: "n1", revision: revision - 1, failures });
  log.suspect("n1");
  log.ok({ type: "fencing.tested", nodeId: "n1", revision, failures });
  t.equal(getRow().failures, undefined);
});

for (const responses of [["on"], ["error", "error"], ["error", "off"]] as const) {
  t.test(`a device of another machine is not trusted again after: ${responses.join(", ")}`, async (t) => {
    const { monitor, getRow, judge, setDevice } = setUp();
    await monitor(["off", "off"]);
    await monitor([...responses]);
    t.equal(getRow().failures?.[0]?.isWrongMachine, true);
    t.equal(judge(), "no-proof");
    setDevice("bmc");
    await monitor([]);
    t.equal(judge(), "protected", "until an operator sets it again");
  });
}

t.test("a host that has lost power is not taken for another machine while it still counts as responding", async (t) => {
  const suspectMs = 60_000;
  const after: Clock["after"] = (delayMs, run) => {
    if (delayMs > suspectMs) log.suspect("n1");
    return systemClock.after(0, run);
  };
  const { log, monitor, getRow } = setUp({ ...systemClock, after });
  log.ok({ type: "setting.set", key: "ha.suspectMs", value: suspectMs });
  await monitor(["off", "off"]);
  t.equal(getRow().failures, undefined);
});
