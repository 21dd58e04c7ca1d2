/** What a simulated host says of itself. */
import { remainingHoldMs } from "../../../src/agent/node/registration.ts";
import { deadlineMs } from "../../../src/agent/keeper/machine.ts";
import type { NodeInfo } from "../../../src/model/node/node.ts";
import { PROGRAM_LEVEL } from "../../../src/state/feature-levels.ts";
import type { Mutation } from "./mutations.ts";
import type { SimHost } from "./node.ts";
import type { Command } from "../../../src/state/commands.ts";

/** As agent/node/registration.ts. */
export function hostHello(host: SimHost, run: string, mutation: Mutation): Command<"node.hello"> {
  const { bootId, guarded, keeper, peer } = host;
  const { nodeId } = peer;
  const { run: afterRun = null, parkRevision = 0, leftOut } = peer.state.nodes.get(nodeId) ?? {};
  const knowsHeld = leftOut !== undefined && keeper !== null && mutation !== "forget-what-others-granted";
  return {
    type: "node.hello",
    nodeId,
    run,
    afterRun,
    info: nodeInfo(bootId, guarded),
    parkRevision,
    apiAddress: `${nodeId}:1`,
    peerAddress: `${nodeId}:2`,
    ...(knowsHeld ? { heldMs: remainingHoldMs({ deadlineMs: deadlineMs(keeper), nowMs: host.bootMs() }) } : {}),
  };
}

export function nodeInfo(bootId: string, guarded = true): NodeInfo {
  return {
    bootId,
    level: PROGRAM_LEVEL,
    version: "sim",
    driver: "simulated",
    hypervisor: "sim",
    arch: "x86_64",
    hardwareAccelerated: false,
    cpus: 64,
    cpuModel: "sim",
    memoryMib: 65536,
    reserveMib: 0,
    guardian: guarded ? "file" : null,
    actions: ["migrate", "freeze"],
    pools: [],
    bridges: ["roost1"],
    edgeKinds: ["load-balancer"],
  };
}
