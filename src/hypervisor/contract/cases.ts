/** The core of the driver contract, as test cases. `roost driver test` runs them on a plugin, and test/contract/driver.ts on every built-in driver. */
import assert from "node:assert/strict";
import { sleep } from "../../base/async/timeout.ts";
import { asRoostError, RoostError } from "../../base/errors.ts";
import { settled } from "../../base/failures.ts";
import { newId } from "../../base/ids.ts";
import type { DomainEvent, DomainRef, DomainSpec, DomainState, Driver, DriverAction, Session } from "../driver.ts";

/** Generous: nothing is measured, it only ends a case whose condition never holds. */
const WAIT_TIMEOUT_MS = 60_000;

export interface CoreHarness {
  /** It owns the domains of node `n1` only. */
  driver: Driver;
  clusterId: string;
  /** A spec that this hypervisor can start at once. */
  spec(vm: { vmId: string; generation: number; name: string }): Promise<DomainSpec>;
  /** Resolves when the guest has booted so many times (default 1), and would notice the power button. */
  guestReady(spec: DomainSpec, boots?: number): Promise<void>;
  /** A second driver on the same hypervisor, as a restarted agent has. */
  again(): Promise<Driver>;
}

export async function waitUntil(what: string, isDone: () => boolean | Promise<boolean>, afterMs = WAIT_TIMEOUT_MS): Promise<void> {
  for (const endMs = performance.now() + afterMs; !(await isDone()); await sleep(10))
    if (performance.now() > endMs) throw new RoostError({ kind: "timeout", what: `waiting for ${what}`, afterMs });
}

export class EventLog {
  readonly events: DomainEvent[] = [];
  readonly stop: () => void;

  constructor(driver: Driver) {
    this.stop = driver.watch((event) => this.events.push(event));
  }

  of(ref: DomainRef): string[] {
    const own = this.events.filter((event) => "vmId" in event && event.vmId === ref.vmId);
    return own.map((event) => (event.kind === "gone" ? `gone/${event.cause}` : event.kind));
  }

  gone(ref: DomainRef): Promise<void> {
    return waitUntil("the domain to stop", () => this.of(ref).some((kind) => kind.startsWith("gone")));
  }

  has(kind: DomainEvent["kind"]): Promise<void> {
    return waitUntil(`the event ${kind}`, () => this.events.some((event) => event.kind === kind));
  }
}

interface CaseContext {
  harness: CoreHarness;
  session: Session;
  log: EventLog;
  /** Defines a domain, which is destroyed after the case. */
  define: (vm?: Partial<DomainRef>) => Promise<DomainSpec>;
  expectState: (ref: DomainRef, state: DomainState | null) => Promise<void>;
}

export interface ContractCase {
  name: string;
  /** It is skipped unless the driver has these optional actions. */
  needs?: DriverAction[];
  run: (context: CaseContext) => Promise<void>;
}

async function expectError(call: Promise<unknown>, kind: RoostError["fault"]["kind"]): Promise<void> {
  const got = await call.then(() => "success", asRoostError);
  assert.ok(got instanceof RoostError && got.fault.kind === kind, `expected the error ${kind}, but got ${String(got)}`);
}

const toStatus = ({ vmId, generation, clusterId, name }: DomainSpec, state: DomainState) => ({ vmId, generation, clusterId, name, state });

function testRestart(action: "reset" | "reboot"): ContractCase {
  return {
    name: `${action} boots the guest again, and the domain keeps running`,
    needs: [action],
    async run({ harness, session, log, define, expectState }) {
      const spec = await define();
      await session.start(spec, { paused: false });
      await harness.guestReady(spec);
      await session[action](spec);
      await harness.guestReady(spec, 2);
      await expectState(spec, "running");
      assert.ok(!log.of(spec).some((kind) => kind.startsWith("gone")), "the domain was reported as gone");
      if ((await harness.driver.capabilities()).actions.includes("migrate")) await log.has("rebooted");
    },
  };
}

export const CORE_CASES: readonly ContractCase[] = [
  {
    name: "capabilities are complete and stable",
    async run({ harness: { driver } }) {
      const first = await driver.capabilities();
      assert.ok(first.cpus > 0 && first.memoryMib > 0 && first.hypervisor !== "" && first.arch !== "", "a field is empty");
      assert.ok(first.actions.includes("start") && first.actions.includes("destroy"));
      assert.deepEqual(await driver.capabilities(), first);
    },
  },
  {
    name: "define starts nothing, and can be repeated",
    async run({ session, log, define, expectState }) {
      const spec = await define();
      await session.define(structuredClone(spec));
      const listed = (await session.list()).filter(({ vmId }) => vmId === spec.vmId);
      assert.deepEqual(listed, [toStatus(spec, "defined")]);
      await session.undefine(spec);
      await expectState(spec, null);
      await session.undefine(spec);
      await expectError(session.start(spec, { paused: false }), "not-found");
      assert.deepEqual(log.of(spec), []);
    },
  },
  {
    name: "a domain starts paused, resumes, and is destroyed",
    async run({ session, log, define, expectState }) {
      const spec = await define();
      await session.start(spec, { paused: true });
      await expectState(spec, "paused");
      await session.resume(spec);
      await session.resume(spec);
      await expectState(spec, "running");
      await expectError(session.start(spec, { paused: false }), "precondition");
      await expectError(session.undefine(spec), "precondition");
      await session.destroy(spec);
      await log.gone(spec);
      for (const kind of ["started", "resumed"]) assert.ok(log.of(spec).includes(kind), `no event ${kind}`);
      assert.equal(log.of(spec).at(-1), "gone/destroyed");
      await expectState(spec, "defined");
    },
  },
  {
    name: "pause can be repeated",
    needs: ["pause"],
    async run({ session, log, define, expectState }) {
      const spec = await define();
      await session.start(spec, { paused: false });
      await session.pause(spec);
      await session.pause(spec);
      await expectState(spec, "paused");
      await waitUntil("the event paused", () => log.of(spec).includes("paused"));
      await session.resume(spec);
      await expectState(spec, "running");
    },
  },
  testRestart("reset"),
  testRestart("reboot"),
  {
    name: "shutdown asks the guest, and is reported as the cause",
    needs: ["shutdown"],
    async run({ harness, session, log, define, expectState }) {
      const spec = await define();
      await session.start(spec, { paused: false });
      await harness.guestReady(spec);
      await session.shutdown(spec);
      await log.gone(spec);
      assert.equal(log.of(spec).at(-1), "gone/shutdown");
      await expectState(spec, "defined");
      await expectError(session.shutdown(spec), "not-found");
    },
  },
  {
    name: "the CPU time of a running domain grows",
    needs: ["stats"],
    async run({ session, define }) {
      const spec = await define();
      await session.start(spec, { paused: false });
      let firstNs: number | undefined;
      await waitUntil("the CPU time to grow", async () => {
        const found = (await session.stats()).find(({ vmId }) => vmId === spec.vmId);
        if (found === undefined) return false;
        assert.deepEqual([found.generation, found.cpus, found.memoryBytes > 0], [spec.generation, spec.cpus, true]);
        return found.cpuTimeNs > (firstNs ??= found.cpuTimeNs);
      });
    },
  },
  {
    name: "destroy can be repeated, and spares other generations",
    async run({ session, define, expectState }) {
      const spec = await define();
      await session.start(spec, { paused: false });
      const older = { vmId: spec.vmId, generation: 6 };
      await session.destroy(older);
      await session.undefine(older);
      await expectError(session.resume(older), "not-found");
      await expectState(older, null);
      await expectState(spec, "running");
      const newer = await define({ vmId: spec.vmId, generation: 8 });
      await expectError(session.start(newer, { paused: true }), "precondition");
      await session.destroy(spec);
      await session.destroy(spec);
      await session.start(newer, { paused: true });
      await expectState(newer, "paused");
    },
  },
  {
    name: "a domain outlives its driver, and the next driver finds it",
    async run({ harness, session, log }) {
      const spec = await harness.spec({ vmId: newId(), generation: 7, name: "survivor" });
      const first = await harness.again();
      try {
        const its = await first.login();
        await its.define(spec);
        await its.start(spec, { paused: false });
        await first.close();
        const found = (await session.list()).filter(({ vmId }) => vmId === spec.vmId);
        assert.deepEqual(found, [toStatus(spec, "running")]);
      } finally {
        await first.close();
        await session.destroy(spec);
      }
      await log.gone(spec);
      assert.equal(log.of(spec).at(-1), "gone/destroyed");
      assert.equal(await session.state(spec), null);
    },
  },
  {
    name: "several domains start at the same time",
    async run({ session, define, expectState }) {
      const specs = await Promise.all(Array.from({ length: 4 }, () => define()));
      await Promise.all(specs.map((spec) => session.start(spec, { paused: true })));
      for (const spec of specs) await expectState(spec, "paused");
      await Promise.all(specs.map((spec) => session.destroy(spec)));
      for (const spec of specs) await expectState(spec, "defined");
    },
  },
];

/** Throws if the case fails. */
export async function runCase(harness: CoreHarness, { needs = [], run }: ContractCase): Promise<"passed" | "skipped"> {
  const { actions } = await harness.driver.capabilities();
  if (!needs.every((action) => actions.includes(action))) return "skipped";
  await using cleanup = new AsyncDisposableStack();
  const session = cleanup.adopt(await harness.driver.login(), (opened) => opened.logout());
  const log = cleanup.adopt(new EventLog(harness.driver), ({ stop }) => stop());
  const define: CaseContext["define"] = async (vm) => {
    const spec = await harness.spec({ vmId: newId(), generation: 7, name: 'test <&>", vm', ...vm });
    await session.define(spec);
    // A failure here must not hide the case's own.
    cleanup.defer(() => settled(session.destroy(spec).then(() => session.undefine(spec))));
    return spec;
  };
  const expectState: CaseContext["expectState"] = async (ref, expected) => {
    const state = (await session.state(ref))?.state ?? null;
    assert.ok(state === expected, `expected the state ${expected}, but got ${state}`);
  };
  await run({ harness, session, log, define, expectState });
  return "passed";
}
