/** Large user data is stored once per vdc, for as long as anything refers to it. */
import t from "tap";
import { referToUserData } from "../../../src/api/vm/cloud-config.ts";
import { redactContext } from "../../../src/model/vm/cloud-init.ts";
import { expandUserData } from "../../../src/model/vm/stored-user-data.ts";
import type { ContextDefinition } from "../../../src/model/vm/vm.ts";
import { CommandLog, definition, diskIn, pool } from "../log.ts";

const TEXT = "secret".padEnd(8 * 1024);

t.test("user data is kept as long as a VM refers to it, even from the trash", async (t) => {
  const log = CommandLog.withNodes(1);
  log.ok(pool("shared", true));
  const create = (id: string, context: ContextDefinition) => {
    const vm = { id, definition: definition(id, { context, disks: [diskIn("shared")] }), hold: false, nodeId: null, power: "on" as const };
    return referToUserData(log.state, { type: "vm.create", vms: [vm] });
  };
  log.ok(create("a", { userData: TEXT }));
  t.notMatch(JSON.stringify(create("b", { userData: TEXT })), "secret", "the text enters the log once");
  log.ok(create("b", { userData: TEXT }));
  t.equal(log.state.userData.size, 1);
  t.notMatch(JSON.stringify(log.vm("b")), "secret");
  t.notOk(redactContext(log.vm("b").definition.context!).userDataId, "a viewer gets no id to expand");
  t.match(log.refused(create("c", { userDataId: "0".repeat(64) })), { violations: [{ message: /not found in vdc/ }] });

  log.ok({ type: "vm.desire", vmId: "b", action: "delete", nodeId: null });
  log.place("a", "n1");
  log.done("a", "power-on");
  log.ok({ type: "vm.desire", vmId: "a", action: "delete", nodeId: null, keepDisks: true });
  log.done("a", "power-off");
  log.ok({ type: "vm.undelete", vmId: "a", name: null });
  t.ok(expandUserData(log.state, log.vm("a").definition).context?.userData === TEXT);
  const set = (context: ContextDefinition) =>
    referToUserData(log.state, { type: "vm.set", vmId: "a", definition: { ...log.vm("a").definition, context } });
  log.ok(set({ userData: `other ${TEXT}` }));
  t.notMatch(JSON.stringify(log.vm("a")), "secret", "an update stores it too");
  t.match(log.refused(set({ userDataId: "0".repeat(64) })), { violations: [{ message: /not found in vdc/ }] });
  log.ok(set({}));
  t.equal(log.state.userData.size, 0);
});

t.test("labels are not taken for a definition", async (t) => {
  const labelled = definition("a", { labels: { disks: "a", nics: "b", context: "c" } });
  t.strictSame(expandUserData(CommandLog.withNodes(1).state, labelled), labelled);
});
