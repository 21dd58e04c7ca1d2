/** An adopted VM first runs where it was, because the hypervisor there could still start it by itself. */
import t from "tap";
import { CommandLog, definition } from "../log.ts";
import { mentions } from "../../support/messages.ts";

t.test("an adopted VM must run once on its own node before it can run elsewhere", (t) => {
  const log = CommandLog.withNodes(2);
  const vm = { id: "old", definition: definition("old"), hold: false, nodeId: "n1", power: "off" as const, hardware: "<domain/>" };
  log.ok({ type: "vm.create", vms: [vm] });
  t.match(log.vm("old"), { state: "stopped", homeNodeId: "n1", definedOn: "n1" });
  const elsewhere = { code: "adopted-vm-not-started", reason: mentions("n1") };
  t.match(log.refused({ type: "vm.desire", vmId: "old", action: "start", nodeId: "n2" }), elsewhere);
  t.match(log.refused({ type: "vm.rehome", vmId: "old", nodeId: "n2" }), elsewhere);
  log.ok({ type: "vm.desire", vmId: "old", action: "start", nodeId: null });
  t.equal(log.vm("old").desired.nodeId, "n1", "whatever node is free");

  log.place("old", "n1");
  log.done("old", "power-on");
  t.match(log.vm("old"), { state: "running", hardware: "<domain/>", desired: { nodeId: null } });
  t.equal(log.vm("old").definedOn, undefined, "nobody else can start it any more");
  t.end();
});

t.test("an adopted VM waits for its own node if that fails during its first start", async (t) => {
  const log = CommandLog.withNodes(2);
  const vm = { id: "old", definition: definition("old"), hold: false, nodeId: "n2", power: "off" as const, hardware: "<domain/>" };
  log.ok({ type: "vm.create", vms: [vm] });
  log.ok({ type: "vm.desire", vmId: "old", action: "start", nodeId: null });
  log.place("old", "n2");
  log.suspect("n2");
  log.expire("n2");
  t.match(log.vm("old"), { state: "recovering", desired: { nodeId: "n2" } });
});
