/** What every driver of power devices must do; run on each with a device that misbehaves on request. */
import type { Test } from "tap";
import { systemClock } from "../../src/base/clock.ts";
import { asRoostError, RoostError } from "../../src/base/errors.ts";
import { errorWith } from "../support/messages.ts";
import { type PowerFence, powerOff } from "../../src/fencing/driver.ts";

/** How the device misbehaves: hangs on `off`; takes it and stays on; breaks off before, or after it is off. */
export type PowerFault = "slow" | "lies" | "dies-early" | "dies-late";

export interface FakeDevice {
  open(password: string): Promise<PowerFence>;
  /** A device that is not there. */
  openNowhere(): Promise<PowerFence>;
  set(power: "on" | "off", fault: PowerFault | null): void;
  power(): "on" | "off";
}

export const PASSWORD = "secret-of-the-bmc";

const never = new AbortController().signal;
const anyway = { clock: systemClock, signal: never, confirm: () => Promise.resolve() };

export function powerFenceContract(t: Test, setUp: (t: Test) => Promise<FakeDevice>): void {
  t.test("a host is powered off and confirmed off, even if it was off already", async (t) => {
    const device = await setUp(t);
    const fence = await device.open(PASSWORD);
    t.equal(await fence.status(never), "on");
    t.same(await powerOff([{ fence, timeoutMs: 5_000 }], anyway), { off: true, devices: [fence.name] });
    t.equal(device.power(), "off");
    t.equal(await fence.status(never), "off");
    t.ok((await powerOff([{ fence, timeoutMs: 5_000 }], anyway)).off);
    t.notMatch(fence.name, PASSWORD);
  });

  t.test("a wrong password gives no proof, and is never echoed", async (t) => {
    const device = await setUp(t);
    const fence = await device.open("wrong-password");
    await t.rejects(fence.status(never), RoostError);
    // Off in truth: that it may not be asked is all that counts.
    device.set("off", null);
    const error = asRoostError(await powerOff([{ fence, timeoutMs: 1_500 }], anyway).catch((thrown: unknown) => thrown));
    t.equal(error.fault.kind, "unavailable");
    t.match(error.message, /did not confirm .* that the power is off/);
    t.notMatch(error.message, /wrong-password/);
  });

  t.test("a device that accepts the order but stays on gives no proof", async (t) => {
    const device = await setUp(t);
    device.set("on", "lies");
    const fence = await device.open(PASSWORD);
    await fence.off(never);
    await t.rejects(
      powerOff([{ fence, timeoutMs: 1_500 }], anyway),
      errorWith("power-off-unconfirmed", "1.5s", "it still reports that the power is on"),
    );
  });

  t.test("if the power-off command fails midway, the status afterward decides", async (t) => {
    const device = await setUp(t);
    const fence = await device.open(PASSWORD);
    device.set("on", "dies-early");
    await t.rejects(fence.off(never), RoostError);
    await t.rejects(powerOff([{ fence, timeoutMs: 1_500 }], anyway), /still reports that the power is on; the power-off command failed:/);
    device.set("on", "dies-late");
    t.ok((await powerOff([{ fence, timeoutMs: 5_000 }], anyway)).off);
  });

  t.test("a call to a hung device ends when it is aborted, and gives no proof", async (t) => {
    const device = await setUp(t);
    device.set("on", "slow");
    const fence = await device.open(PASSWORD);
    const controller = new AbortController();
    const off = fence.off(controller.signal);
    controller.abort(new Error("told to stop"));
    await t.rejects(off, /told to stop/);
    await t.rejects(powerOff([{ fence, timeoutMs: 1_000 }], anyway), errorWith("power-off-unconfirmed"));
    t.equal(device.power(), "on");
  });

  t.test("an unreachable device gives no proof", async (t) => {
    const device = await setUp(t);
    const fence = await device.openNowhere();
    await t.rejects(powerOff([{ fence, timeoutMs: 1_000 }], anyway), RoostError);
  });

  t.test("no order is sent if the quorum does not confirm it", async (t) => {
    const device = await setUp(t);
    const fence = await device.open(PASSWORD);
    const confirm = (): Promise<void> => Promise.reject(new Error("no majority"));
    await t.rejects(powerOff([{ fence, timeoutMs: 1_000 }], { ...anyway, confirm }), /no majority/);
    t.equal(device.power(), "on");
  });

  t.test("with two power supplies, both must be off at the same time", async (t) => {
    const one = await setUp(t);
    const two = await setUp(t);
    const steps = [one, two].map(async (device) => ({ fence: await device.open(PASSWORD), timeoutMs: 1_500 }));
    const both = await Promise.all(steps);
    two.set("on", "lies");
    await t.rejects(powerOff(both, anyway), /still reports that the power is on/);
    // The first comes on again while the second is being switched off.
    one.set("on", null);
    two.set("on", null);
    let orders = 0;
    const confirm = (): Promise<void> => {
      orders += 1;
      if (orders === 2) one.set("on", null);
      return Promise.resolve();
    };
    await t.rejects(powerOff(both, { ...anyway, confirm }), errorWith("power-on-again"));
    t.same((await powerOff(both, anyway)).devices.length, 2);
  });
}
