/** A scene on a lab with block pools. Every command must succeed, and the model checks what the guests find. */
import t, { type Test } from "tap";
import type { Vm } from "../../../src/model/vm/vm.ts";
import { loopSkipReason, type LoopStorage } from "../../support/loop/storage.ts";
import { labSkipReason } from "../../support/real/lab.ts";
import { Run } from "../run.ts";
import { type LabTestbed, openLab } from "./testbed.ts";

export const LIMIT_MS = 90_000;
const skip = loopSkipReason() || (await labSkipReason());

interface Scene {
  run: Run;
  storage: LoopStorage;
  /** Runs each command, and lets the guests use their disks after it. */
  roost: (...lines: string[]) => Promise<void>;
  getVm: (name: string) => Vm;
  expectState: (name: string, state: Vm["state"]) => Promise<void>;
}

export async function testScene(name: string, play: (t: Test, scene: Scene) => Promise<void>): Promise<void> {
  await t.test(name, { skip }, async (t) => {
    const run = await Run.start(1, openLab("block"));
    t.teardown(() => run.testbed.close());
    const getVm = (vm: string): Vm => run.view.vms.get(run.view.vmIdByName.get(vm)!)!;
    await play(t, {
      run,
      storage: (run.testbed as LabTestbed).loop!,
      getVm,
      async roost(...lines) {
        for (const line of lines) {
          const { code, err } = await run.roost(line);
          t.equal(code, 0, line, { err });
          await run.step("wait 1000");
        }
      },
      expectState: async (vm, state) => void t.ok(await run.waitUntil(() => getVm(vm).state === state, LIMIT_MS), `${vm} is ${state}`),
    });
    t.equal(run.violation, null, "no promise is broken");
    if (!t.passing()) t.comment(run.transcript.slice(-200).join("\n"));
  });
}
