/** The node's own check before it ends a QEMU. These commands bypass the API's check, as those of a controller do. */
import { setTimeout as sleep } from "node:timers/promises";
import t, { type Test } from "tap";
import { unavailable } from "../../../../src/base/errors.ts";
import { DATA_LOSS } from "../../../../src/model/volume/data-loss.ts";
import type { DetachedDisk } from "../../../../src/model/volume/detached-disks.ts";
import { FINISHED_STATES } from "../../../../src/model/task/task.ts";
import type { VmAction } from "../../../../src/model/vm/lifecycle.ts";
import type { Command } from "../../../../src/state/commands.ts";
import { oneNode } from "../../../support/cluster/one-node.ts";
import { getGuest } from "../../../../src/model/vm/guest.ts";

const ID = "00000000-0000-4000-8000-00000000000a";
const HELD: DetachedDisk = { target: "vda", path: "/pool/vda.raw", openAs: "/proc/1/fd/9", isUnreadable: false };
const desire = (action: VmAction): Command => ({ type: "vm.desire", vmId: ID, action, nodeId: null });

async function startVm(t: Test, detachedDisks: () => Promise<DetachedDisk[]>) {
  const { agent, driver, store, create, reaches, task } = await oneNode(t, { info: { actions: ["suspend"] } });
  agent.start();
  await agent.ready;
  await create(ID);
  await reaches(ID, "running");
  Object.assign(driver, { detachedDisks });
  const vm = () => store.view().vms.get(ID)!;
  const finish = async (command: Command, accepted?: string) => {
    const consent = accepted === undefined ? {} : { acceptedLosses: [`${ID}/${vm().generation}/${accepted}`] };
    const { taskIds: [id = ""] = [] } = await store.propose(command, { actor: "test", ...consent });
    return await task(id, ({ state }) => FINISHED_STATES.has(state));
  };
  return { store, vm, finish };
}

t.test("a node refuses to end a QEMU that holds an only copy, whoever asks", async (t) => {
  const { vm, finish } = await startVm(t, async () => [HELD]);
  const { generation } = vm();
  for (const command of [desire("shutdown"), desire("force-shutdown"), desire("delete")]) {
    t.match(await finish(command), { state: "failed", error: { code: DATA_LOSS } });
    t.match(vm(), { state: "running", generation, desired: { power: "on", deleted: false } }, "it can still be rescued");
  }
  t.match(await finish(desire("force-shutdown"), "vdb"), { state: "failed" }, "consent covers only what it names");
  t.equal(getGuest(vm()).acceptedLosses, undefined, "and ends with its request");
  t.match(await finish(desire("force-shutdown"), "vda"), { state: "done" });
});

t.test("a node that cannot check waits, until the user accepts that", async (t) => {
  let checks = 0;
  const { store, vm, finish } = await startVm(t, async () => {
    checks++;
    throw unavailable("injected", "stat timed out");
  });
  await store.propose(desire("force-shutdown"), { actor: "test" });
  while (checks < 2 && vm().claim !== null) await sleep(10);
  t.not(vm().claim, null);
  await finish(desire("force-shutdown"), "unknown");
  t.equal(vm().state, "stopped");
});
