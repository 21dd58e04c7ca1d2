/** One host with 1792 MiB for VMs, the CLI, and the leader's real services for clouds, on a manual clock. Jobs on the host succeed at once. */
import { setImmediate } from "node:timers/promises";
import type { Test } from "tap";
import { unavailable } from "../../../src/base/errors.ts";
import { silentLogger } from "../../../src/base/log.ts";
import { decryptCloud } from "../../../src/cluster/secrets/resource-secrets.ts";
import { addTunnel } from "../../../src/cluster/secrets/edge-keys.ts";
import { listCloudVms } from "../../../src/model/cloud/cloud.ts";
import { STEPS } from "../../../src/model/task/definitions.ts";
import { isDispatched, type Task, toTaskError } from "../../../src/model/task/task.ts";
import type { Vm } from "../../../src/model/vm/vm.ts";
import { CloudController } from "../../../src/controllers/cloud/controller.ts";
import { createPlacementController } from "../../../src/controllers/placement/controller.ts";
import { createTaskController } from "../../../src/controllers/task/controller.ts";
import { cliHost } from "../api/cli.ts";
import { nodeInfo } from "../api/cluster.ts";
import { FakeCloud } from "../fakes/cloud.ts";
import { FakeHypervisor } from "../fakes/hypervisor-cloud.ts";
import { ManualClock } from "../fakes/manual-clock.ts";
import { createNetwork, createPool } from "./commands.ts";
import { reconcileAll } from "./controllers.ts";

const STEP_MS = 250;
const EC2 = "--driver ec2 --access-key-id ID --secret-file secret --image debian=ami-1";
const TYPES = "--instance-type large:4:8GiB:0.4 --instance-type small:2:2GiB:0.1";

export type CloudCluster = Awaited<ReturnType<typeof cloudCluster>>;

export async function cloudCluster(t: Test) {
  const host = await cliHost();
  const { store, server, nodeIds } = host.cluster;
  const nodeId = nodeIds[0]!;
  const { vault } = server;
  const clock = new ManualClock();
  clock.wallMs = () => store.nowMs;
  const byName = new Map<string, FakeCloud>();
  const getCloud = (name: string): FakeCloud => byName.get(name) ?? byName.set(name, new FakeCloud(clock)).get(name)!;
  server.subsystems.external.openCloud = async ({ name, secret }) => getCloud(name).open(secret);
  host.files.set("secret", "secret");

  const pool = { id: "p", name: "default", kind: "dir", path: "/pool", shared: true } as const;
  await store.propose(createPool(pool), { actor: "test" });
  const network = { id: "n", name: "default", base: "10.200.0.0", size: 65_000, prefix: 16, mtu: 1_450 };
  await store.propose(createNetwork(network), { actor: "test" });
  const image = { id: "debian", pool: "default", file: "image-debian", image: "debian", format: "qcow2", sizeBytes: 2 ** 30 } as const;
  const status = {
    nodeId: null,
    vdc: "default",
    vmId: null,
    role: { kind: "imported" },
    isPublic: true,
    state: "ready",
    source: "",
    createdAtMs: 0,
    revision: 1,
  } as const;
  store.state.write({ table: "volumes", key: "debian", row: { ...image, ...status } });
  const pools = [{ poolId: "p", available: true, problem: "", totalBytes: 2 ** 40, freeBytes: 2 ** 39 }];
  await store.propose({ type: "node.info", nodeId, info: nodeInfo({ pools, bridges: ["roost1"] }) }, { actor: "test" });
  store.state.write({ table: "nodes", key: nodeId, row: { ...store.state.nodes.get(nodeId)!, role: "voter" } });

  const clouds = new CloudController({
    store,
    clock,
    log: silentLogger,
    open: (cloud) => server.subsystems.external.openCloud(decryptCloud(vault, store.view(), cloud)),
    addTunnel: (vm, context, term) => addTunnel({ store, vault, term }, vm, context),
  });
  const services = [createPlacementController(store, { clock, newId: server.newId }), createTaskController(store, { clock }), clouds];

  t.teardown(async () => {
    await clouds.stop();
    await host.close();
  });

  /** Decides what becomes of a move home, each time its job is seen. */
  const moves = { ignoresShutdown: false, fate: (): "wait" | "fail" | "succeed" => "succeed" };
  /** What the job does in vSphere: it succeeds only once the original is off and barred. */
  const advanceMove = ({ copy, object }: Task): "wait" | "fail" | "succeed" => {
    if (copy?.origin.kind !== "import" || copy.origin.source.kind !== "vsphere" || !copy.origin.source.movesHome) return "succeed";
    const { cloudId, instanceId, shutsDown } = copy.origin.source;
    const cloud = getCloud(store.state.clouds.get(cloudId)!.name) as FakeHypervisor;
    const original = cloud.instances.find(({ id }) => id === instanceId)!;
    if (original.state === "running" && !shutsDown) return "fail";
    if (original.state === "running" && !moves.ignoresShutdown) cloud.setState(original, "stopping");
    if (original.state === "stopped") cloud.bars.set(instanceId, store.state.vms.get(object.id)!.generation);
    const fate = moves.fate();
    return fate === "succeed" && original.state !== "stopped" ? "wait" : fate;
  };

  const isOriginalOff = ({ object }: Task): boolean => {
    const { id } = store.state.vms.get(object.id)?.instance ?? {};
    return [...byName.values()].some((cloud) => cloud instanceof FakeHypervisor && cloud.bars.has(id ?? ""));
  };

  const step = async (): Promise<void> => {
    for (const service of services) await reconcileAll(service, store.term);
    for (const taskId of new Set(store.state.tasksByNode.get(nodeId)))
      for (const { path, attempt, generation } of store.state.tasks.get(taskId)!.jobs.filter(isDispatched)) {
        const task = store.state.tasks.get(taskId)!;
        const fate = task.cancel === null || task.copy === undefined ? advanceMove(task) : "fail";
        if (fate === "wait") continue;
        const error = toTaskError(unavailable("injected", "the copy failed"));
        const outcome = fate === "fail" ? ({ ok: false, error } as const) : ({ ok: true } as const);
        const steps = isOriginalOff(task) ? [{ atMs: store.nowMs, name: STEPS.originalOff, detail: "" }] : [];
        const result = { taskId, path, attempt, nodeId, generation, outcome, steps } as const;
        await store.propose({ type: "task.answer", ...result }, { actor: "test" });
      }
    await setImmediate();
    store.nowMs += STEP_MS;
    clock.advance(STEP_MS);
  };
  const run = (line: string) => host.run(line.split(" "));
  /** @throws if the command fails */
  const roost = async (line: string): Promise<string> => {
    const { out, err, code } = await run(line);
    if (code !== 0) throw new Error(`roost ${line}: ${err}`);
    return out;
  };
  return {
    host,
    store,
    run,
    roost,
    vm: (name: string): Vm => store.state.vms.get(store.state.vmIdByName.get(name) ?? "")!,
    addCloud: async (name: string, flags = TYPES): Promise<FakeCloud> => {
      await roost(`cloud create ${name} --region ${name}-1 ${EC2} ${flags}`);
      return getCloud(name);
    },
    addHypervisor: async (name: string, flags = ""): Promise<FakeHypervisor> => {
      const findId = (): string => [...store.state.clouds.values()].find((cloud) => cloud.name === name)?.id ?? "";
      const cloud = new FakeHypervisor(clock, () => listCloudVms(store.state, findId()));
      byName.set(name, cloud);
      await roost(
        `cloud create ${name} --driver vsphere --endpoint vc --username root --secret-file secret --image debian=tpl --network default=lan ${flags}`.trim(),
      );
      return cloud;
    },
    moves,
    /** By default, one that is too large for the host. */
    createVm: (name: string, flags = "--memory 2GiB --cloud any") => roost(`vm create ${name} --image debian ${flags}`),
    pass: async (seconds: number): Promise<void> => {
      for (let ms = 0; ms < seconds * 1_000; ms += STEP_MS) await step();
    },
    /** As if the present state had been restored. */
    recover: () =>
      store.propose(
        { type: "cluster.recover", generation: 2, keepNodeId: store.origin, node: null, off: [], why: "restore" },
        { actor: "test" },
      ),
    finishReview: (): void => store.state.write({ table: "review", key: "self", row: null }),
    /** The old leader's requests are still in flight. */
    changeLeader: (): void => {
      store.leads = { ...store.leads, term: ++store.term };
    },
  };
}
