/** What is done to a node in a drill, and what is to come of it. */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { LabNode, PauseTarget } from "../../../scripts/lab/node.ts";
import { waitFor } from "../../../scripts/lab/wait.ts";
import type { Random } from "../../../src/base/random.ts";

export const KINDS = ["kill", "leader", "leader-cut", "partition", "pause", "disk-full", "libvirtd"] as const;
export type Kind = (typeof KINDS)[number];

export interface Fault {
  /** After the node's name. */
  what: string;
  victim: "leader" | "follower";
  inject(node: LabNode): Promise<void>;
  /** What it stops by a signal, so that `heal` lets this continue, and nothing else. */
  stops?: PauseTarget;
  /**
   * `failover`: its VMs come up elsewhere while the fault lasts, and the times count. `nothing`: no VM notices. `either`: only never
   * twice. The last two end after `holdMs`.
   */
  expect: "failover" | "nothing" | "either";
  holdMs: number;
}

const CLAIMS_OVER_MS = 9_000;

/** The fault of one trial. */
export function createFault(kind: Kind, random: Random): Fault {
  const pick = <T>(among: readonly T[]): T => among[random.below(among.length)]!;
  switch (kind) {
    case "kill":
      return killed("follower");
    case "leader":
      return killed("leader");
    case "leader-cut":
      // As by a power cut: no kernel is left that would refuse the others' connections, so the election waits for its time.
      return { what: "is cut off", victim: "leader", inject: (node) => node.cut("both"), expect: "failover", holdMs: 0 };
    case "partition": {
      // A link that is dead both ways is what most failures of networks look like.
      const direction = pick(["both", "both", "in", "out"] as const);
      const what = { both: "is cut off", in: "hears nobody", out: "reaches nobody" }[direction];
      return { what, victim: "follower", inject: (node) => node.cut(direction), expect: "failover", holdMs: 0 };
    }
    case "pause":
      return pick([
        paused("agent", "its agent stands still", "failover", 0),
        paused("keeper", "its keeper stands still", "either", CLAIMS_OVER_MS),
        paused("all", "agent and keeper stand still", "failover", 0),
        paused("host", "everything on it stands still, and goes on later", "either", CLAIMS_OVER_MS),
        paused("agent", "its agent stands still for 2 s", "nothing", 2_000),
        paused("all", "agent and keeper stand still for 2 s", "nothing", 2_000),
      ]);
    case "disk-full":
      return { what: "has a full disk", victim: pick(["follower", "leader"]), inject: fill, expect: "either", holdMs: 12_000 };
    case "libvirtd":
      return pick([
        paused("libvirtd", "its libvirtd hangs", "nothing", 6_000),
        {
          what: "its libvirtd hangs and it is cut off",
          victim: "follower",
          stops: "libvirtd",
          inject: async (node) => {
            await node.pause("libvirtd");
            await node.cut();
          },
          expect: "failover",
          holdMs: 0,
        },
      ]);
  }
}

/**
 * Whatever was done to it, and whatever came of that: afterwards it is on, connected, with agent and libvirtd. Only what the fault has stopped gets
 * SIGCONT: VMs that the keeper has frozen are stopped too, and only the keeper may let them continue.
 */
export async function heal(node: LabNode, stopped?: PauseTarget): Promise<void> {
  await node.heal();
  if (node.isOn() && stopped !== undefined) {
    await node.resume(stopped);
    // Those that stood still may have been overdue for their guardian.
    await sleep(200);
  }
  // A node counts as on until its last process has exited.
  if (wasReset(node)) await waitFor(`${node.name} to go down`, () => !node.isOn(), 30_000);
  if (node.isOn()) {
    await node.exec(["rm", "-f", filler(node)]);
    if (node.processes("libvirtd").length === 0) await node.startLibvirtd();
    if (node.processes("agent").length === 0) await node.startAgent();
  } else await node.powerOn();
}

/** True if the node's init reset it, and not we. */
export function wasReset(node: LabNode): boolean {
  return node.powerNote().includes("guardian");
}

function killed(victim: Fault["victim"]): Fault {
  return {
    what: "dies with all that runs on it",
    victim,
    inject: async (node) => void (await node.kill("all")),
    expect: "failover",
    holdMs: 0,
  };
}

function paused(target: PauseTarget, what: string, expect: Fault["expect"], holdMs: number): Fault {
  return { what, victim: "follower", inject: async (node) => void (await node.pause(target)), stops: target, expect, holdMs };
}

const filler = (node: LabNode): string => join(node.dataDir, "filled");

async function fill(node: LabNode): Promise<void> {
  const file = filler(node);
  await node.exec(
    `dd if=/dev/zero of=${file} bs=1M 2>/dev/null; dd if=/dev/zero of=${file} bs=1 oflag=append conv=notrunc count=4096 2>/dev/null`,
  );
}
