/** The arithmetic of pets, on a watchdog made of files. watchdog.long.test.ts has the kernel's own. */
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { type Guardian, openGuardian } from "../../../src/agent/keeper/guardian.ts";
import type { Feed } from "../../../src/agent/keeper/machine.ts";
import { silentLogger } from "../../../src/base/log.ts";

/** It is opened at 10,000 ms. */
class Device {
  readonly guardian: Guardian;
  readonly errors: string[] = [];
  readonly #path: string;
  #nowMs = 10_000;

  /** @param attributes its files in /sys */
  constructor(attributes: Record<string, string>, inherited: Feed = { armed: false }) {
    const folder = mkdtempSync(join(tmpdir(), "roost-guardian-"));
    t.teardown(() => rmSync(folder, { recursive: true }));
    const sysPath = join(folder, "sys");
    mkdirSync(join(sysPath, "device"), { recursive: true });
    for (const [name, value] of Object.entries(attributes)) writeFileSync(join(sysPath, "device", name), `${value}\n`);
    this.#path = join(folder, "device");
    writeFileSync(this.#path, "");
    const log = { ...silentLogger, error: (message: string) => void this.errors.push(message) };
    const options = { feedPath: join(folder, "feed"), bootId: "b", maxTimeoutMs: 3_250, inherited, sysPath, nowMs: () => this.#nowMs, log };
    this.guardian = openGuardian({ kind: "watchdog", device: this.#path }, options);
  }

  at(nowMs: number): Guardian {
    this.#nowMs = nowMs;
    return this.guardian;
  }

  /** A letter for each pet: `V` while it is disarmed, `.` while it is armed. */
  get pets(): string {
    return readFileSync(this.#path, "latin1").replaceAll("\0", ".");
  }

  get isOpen(): boolean {
    const { ino } = statSync(this.#path);
    return readdirSync("/proc/self/fd").some((fd) => statSync(`/proc/self/fd/${fd}`, { throwIfNoEntry: false })?.ino === ino);
  }
}

const until = (deadlineMs: number): Feed => ({ armed: true, deadlineMs });

t.test("a watchdog that is slower than a claim, or does not say its time, is no guardian and is left alone", async (t) => {
  t.match(new Device({ timeout: "3" }).guardian.name, /^watchdog:/);
  for (const device of [new Device({ timeout: "4" }), new Device({})]) {
    device.guardian.feed(until(11_000)); // for a later keeper only
    t.equal(device.guardian.name, null);
    t.match(device.errors, [/NO GUARDIAN/]);
    t.equal(device.pets, "");
  }
});

t.test("no deadline before the time at which an earlier pet lets the watchdog act", async (t) => {
  const device = new Device({ timeout: "3" });
  t.throws(() => device.guardian.feed(until(12_999)), /would fire at 13000, after the deadline 12999/);
  t.equal(device.pets, "VV", "it stays disarmed");
  device.at(11_000).feed(until(14_100));
  device.at(11_200).pet?.();
  t.equal(device.pets, "VV.", "11,200 + 3,000 > 14,100");
  device.guardian.feed(until(15_000));
  t.equal(device.pets, "VV..");
  t.throws(() => device.guardian.feed(until(14_000)), /would fire at 14200/);
  device.at(11_300).pet?.();
  t.equal(device.pets, "VV..", "the refused deadline is not passed by a later pet");
});

t.test("the device is closed with its last pet, and petted at once when it is disarmed", async (t) => {
  const device = new Device({ timeout: "3", state: "active" });
  device.guardian.feed(until(14_000));
  device.at(10_900).pet?.();
  t.ok(device.isOpen);
  device.at(10_950).pet?.();
  t.notOk(device.isOpen, "the kernel would count the keeper's death as a pet");
  device.at(13_900).feed({ armed: false });
  t.equal(device.pets, "V...V");
});

t.test("a device that stops when it is closed is no guardian", async (t) => {
  const device = new Device({ timeout: "3", state: "inactive" });
  device.guardian.feed(until(13_050));
  device.guardian.feed(until(14_000));
  t.equal(device.guardian.name, null);
  t.match(device.errors, [/NO GUARDIAN/]);
});

t.test("a new keeper keeps the deadline of the one before it", async (t) => {
  const device = new Device({ timeout: "3" }, until(12_500));
  device.at(10_050).pet?.();
  t.strictSame([device.pets, device.isOpen], ["", false]);
  device.guardian.feed(until(14_000));
  t.equal(device.pets, ".");
});
