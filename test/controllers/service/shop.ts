/** A service file, and a cluster with modeled guests to apply it to through the CLI. */
import { setImmediate } from "node:timers/promises";
import type { Test } from "tap";
import { findPendingCheck } from "../../../src/model/service/status.ts";
import { isDispatched, type Job } from "../../../src/model/task/task.ts";
import type { Vm } from "../../../src/model/vm/vm.ts";
import { createPlacementController } from "../../../src/controllers/placement/controller.ts";
import { createServiceController } from "../../../src/controllers/service/controller.ts";
import { createTaskController } from "../../../src/controllers/task/controller.ts";
import { cloudCluster } from "../../support/cluster/clouds.ts";
import { reconcileAll } from "../../support/cluster/controllers.ts";
import { ManualClock } from "../../support/fakes/manual-clock.ts";

export const VM = "cpus: 1, memory: 128MiB, disks: [{image: debian}]";

export const shop = ({ db = "", web = "min: 2, max: 4", version = 1 } = {}): string => `name: shop
roles:
  web: {vm: {${VM}, labels: {version: v${version}}}, after: [db], ready: {port: 80, timeout: 20s}, ${web}}
  db: {vm: {${VM}}, ready: {port: 5432, timeout: 20s}, ${db}}
`;

export async function open(t: Test) {
  const { host, store, run, roost, vm } = await cloudCluster(t);
  const nodeId = host.cluster.nodeIds[0]!;
  const clock = new ManualClock();
  clock.wallMs = () => store.nowMs;
  const loops = [
    createServiceController(store, { clock }),
    createPlacementController(store, { clock, newId: host.cluster.server.newId }),
    createTaskController(store, { clock }),
  ];
  const guests = { passes: (_vm: Vm, _check: string) => true, fails: (_vm: Vm, _job: Job) => false, errorCode: "timeout" };
  const events: string[] = [];
  const peak = { members: 0, leaving: 0 };
  store.subscribe((change) => {
    for (const { kind, subjectName, transition } of change.events) if (kind === "vm.state") events.push(`${subjectName} ${transition?.to}`);
    const web = [...store.state.vms.values()].filter(({ member }) => member?.role === "web");
    peak.members = Math.max(peak.members, web.length);
    peak.leaving = Math.max(peak.leaving, web.filter(({ member }) => member?.leaving !== undefined).length);
  });
  const playNode = async (): Promise<void> => {
    for (const task of [...(store.state.tasksByNode.get(nodeId) ?? [])].map((id) => store.state.tasks.get(id)!))
      for (const job of task.jobs.filter(isDispatched)) {
        const isFailure = job.state === "sent" && guests.fails(store.state.vms.get(task.object.id)!, job);
        const outcome = isFailure
          ? ({ ok: false, error: { code: guests.errorCode, message: "it broke", hint: "" } } as const)
          : ({ ok: true } as const);
        const { path, attempt, generation } = job;
        await store.propose(
          { type: "task.answer", taskId: task.id, path, attempt, nodeId, generation, outcome, steps: [] },
          { actor: "test" },
        );
      }
    for (const member of store.state.vms.values()) {
      const passed = findPendingCheck(store.state, member)?.kind;
      if (passed !== undefined && member.state === "running" && guests.passes(member, passed))
        await store.propose({ type: "member.report", vmId: member.id, generation: member.generation, passed }, { actor: "test" });
    }
  };
  const pass = async (seconds: number): Promise<void> => {
    for (let step = 0; step < seconds * 2; step++) {
      for (const loop of loops) await reconcileAll(loop, store.term);
      await playNode();
      await setImmediate();
      store.nowMs += 500;
      clock.advance(500);
    }
  };
  const apply = (text: string, flags = "") => (host.files.set("shop.yaml", text), run(`service apply -f shop.yaml${flags}`));
  return {
    store,
    files: host.files,
    roost,
    vm,
    guests,
    events,
    peak,
    pass,
    apply,
    deploy: async (text: string, seconds = 10): Promise<void> => {
      t.match(await apply(text, " --yes"), { code: 0, err: /^(.*will be replaced.*\n)*$/ });
      await pass(seconds);
    },
    names: (): string[] => [...store.state.vmIdByName.keys()].toSorted(),
    versions: (): string[] => [...store.state.vms.values()].flatMap(({ definition }) => definition.labels["version"] ?? []).toSorted(),
    task: () => [...store.state.tasks.values()].findLast(({ object }) => object.kind === "service")!,
    trashed: (): string[] => [...store.state.trash.values()].map((row) => row.vm.definition.name).toSorted(),
  };
}
