import t from "tap";
import { CommandLog, diskIn, INFO, pool } from "../log.ts";

t.test("a deletion that is cancelled while it waits for a stop leaves a stopped VM", async (t) => {
  const log = CommandLog.withNodes(1);
  log.running("v", "n1");
  log.ok({ type: "vm.desire", vmId: "v", action: "force-shutdown", nodeId: null });
  log.sent("v");
  const [taskId = ""] = log.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null }).taskIds!;
  log.ok({ type: "task.cancel", taskId });
  log.done("v", "power-off");
  t.match(log.state.vms.get("v"), { state: "stopped", desired: { deleted: false } });
});

t.test("a cancelled deletion has no say in the next one", async (t) => {
  const log = CommandLog.withNodes(1, { pools: [{ ...INFO.pools[0]!, poolId: "p-nas" }] });
  log.ok(pool("nas", true));
  log.running("v", "n1", { disks: [diskIn("nas")] });
  const [taskId = ""] = log.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null, keepDisks: true }).taskIds!;
  log.ok({ type: "task.cancel", taskId });
  log.ok({ type: "vm.desire", vmId: "v", action: "delete", nodeId: null });
  log.done("v", "power-off");
  t.equal(log.state.trash.size, 0);
});
