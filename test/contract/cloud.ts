/** What every cloud driver must do. */
import { randomUUID } from "node:crypto";
import type { Test } from "tap";
import { sleep } from "../../src/base/async/timeout.ts";
import { asRoostError, isRetryable, type RoostError } from "../../src/base/errors.ts";
import type { CloudDriver, Instance, InstanceSpec, InstanceState } from "../../src/cloud/driver.ts";

export interface CloudFixture {
  /** Each call returns a new driver, as a new leader would have. The suite closes it. */
  open(options: { clusterId: string; secret?: string }): Promise<CloudDriver>;
  /** What the cloud needs to launch an instance, such as its image and type. */
  spec: Partial<InstanceSpec>;
  /** Makes the cloud carry out the next launch without responding. Absent: that case is skipped. */
  loseNextLaunchResponse?(): void;
  /** The driver leaves a new instance stopped, so it need not remember terminated ones. */
  launchesStopped?: true;
}

const TIMEOUT_MS = 60_000;
const POLL_MS = 20;

export function newInstanceSpec(fields: Partial<InstanceSpec> = {}): InstanceSpec {
  const vmId = randomUUID();
  const defaults = { vdc: "default", type: "", cpus: 1, memoryMib: 128, image: "", diskBytes: null, context: {}, tunnelPort: null };
  return { vmId, generation: 1, name: `vm-${vmId.slice(0, 8)}`, ...defaults, ...fields };
}

/** Repeats a call, as the leader does, until it returns a value or fails for good. */
async function retry<T>(call: () => Promise<T | undefined>): Promise<T> {
  for (const deadlineMs = performance.now() + TIMEOUT_MS; performance.now() < deadlineMs; await sleep(POLL_MS)) {
    const result = await call().catch((error: unknown) => (isRetryable(asRoostError(error).fault) ? undefined : Promise.reject(error)));
    if (result !== undefined) return result;
  }
  throw new Error("the cloud did not reach the expected state");
}

export function waitForInstance(driver: CloudDriver, id: string, state: InstanceState): Promise<Instance> {
  return retry(async () => (await driver.list()).find((one) => one.id === id && one.state === state));
}

const terminate = (driver: CloudDriver, id: string) => retry(async () => (await driver.terminate(id)) === "terminated" || undefined);
const listAlive = async (driver: CloudDriver) => (await driver.list()).flatMap(({ id, state }) => (state === "terminated" ? [] : id));
const catchError = (call: Promise<unknown>): Promise<RoostError | null> => call.then(() => null, asRoostError);

export function cloudContract(t: Test, fixture: CloudFixture): void {
  const newSpec = (fields: Partial<InstanceSpec> = {}): InstanceSpec => newInstanceSpec({ ...fixture.spec, ...fields });
  const open = async (t: Test, clusterId: string = randomUUID(), secret?: string): Promise<CloudDriver> => {
    const driver = await fixture.open({ clusterId, ...(secret !== undefined && { secret }) });
    t.teardown(() => driver.close());
    return driver;
  };

  /** As the job `power-on` does. */
  const waitUntilRunning = async (driver: CloudDriver, id: string): Promise<Instance> => {
    if (fixture.launchesStopped) await driver.start((await waitForInstance(driver, id, "stopped")).id);
    return await waitForInstance(driver, id, "running");
  };

  t.test("wrong credentials are denied, and not repeated in the error", async (t) => {
    await (await open(t)).check();
    const error = await catchError(open(t, randomUUID(), "wrong-secret").then((driver) => driver.check()));
    t.equal(error?.fault.kind, "denied");
    t.notMatch(error?.message, /wrong-secret/);
  });

  t.test("an instance is launched, stopped, started, rebooted and terminated", async (t) => {
    const driver = await open(t);
    const spec = newSpec({ generation: 3, tunnelPort: 51_820 });
    const { id, ...launched } = await driver.launch(spec);
    t.has(launched, { vmId: spec.vmId, generation: 3 });
    t.has(await waitUntilRunning(driver, id), { vmId: spec.vmId, generation: 3 });
    t.match(await retry(async () => (await driver.list())[0]?.tunnelEndpoint ?? undefined), /^\d+\.\d+\.\d+\.\d+:\d+$/);
    for (const how of ["graceful", "force"] as const) {
      await driver.stop(id, how);
      await waitForInstance(driver, id, "stopped");
      t.equal((await driver.launch(spec)).id, id, "a stopped instance is not launched again");
      await driver.start(id);
      await waitForInstance(driver, id, "running");
    }
    await driver.reboot(id);
    await terminate(driver, id);
    t.equal(await driver.terminate(id), "terminated");
    t.same(await listAlive(driver), []);
    t.ok(await catchError(driver.start(id)), "a terminated instance does not start");
    if (!fixture.launchesStopped) t.equal((await driver.launch(spec)).state, "terminated");
    t.same(await listAlive(driver), []);
    await driver.release?.();
  });

  t.test("two leaders that launch at once get one instance, and the next generation gets another", async (t) => {
    const clusterId = randomUUID();
    const old = await open(t, clusterId);
    const next = await open(t, clusterId);
    const spec = newSpec();
    const launched = await Promise.all([old, next, old].map((driver) => retry(() => driver.launch(spec))));
    const { id } = launched[0]!;
    t.same(new Set(launched.map((one) => one.id)), new Set([id]));
    t.equal((await waitUntilRunning(next, id)).tunnelEndpoint, null);
    t.same(await listAlive(next), [id]);
    await terminate(next, id);
    const second = await next.launch({ ...spec, generation: 2 });
    t.not(second.id, id);
    await waitUntilRunning(old, second.id);
    await terminate(old, second.id);
    await old.release?.();
  });

  const skip = fixture.loseNextLaunchResponse === undefined && "the fixture cannot lose a response";
  t.test("a lost response leads to no second instance", { skip }, async (t) => {
    const clusterId = randomUUID();
    const spec = newSpec();
    fixture.loseNextLaunchResponse?.();
    const error = await catchError((await open(t, clusterId)).launch(spec));
    t.ok(error !== null && isRetryable(error.fault));
    const driver = await open(t, clusterId);
    const { id } = await retry(() => driver.launch(spec));
    await waitUntilRunning(driver, id);
    t.same(await listAlive(driver), [id]);
    await terminate(driver, id);
    await driver.release?.();
  });

  t.test("another cluster's instance is neither listed nor changed", async (t) => {
    const owner = await open(t);
    const other = await open(t);
    const { id } = await owner.launch(newSpec());
    await waitUntilRunning(owner, id);
    t.same(await other.list(), []);
    t.ok(await catchError(other.stop(id, "force")));
    await catchError(other.terminate(id));
    await other.release?.();
    t.has(await owner.list(), [{ id, state: "running" }]);
    await terminate(owner, id);
    await owner.release?.();
  });

  t.test("an unknown image fails for good, and creates nothing", async (t) => {
    const driver = await open(t);
    t.equal((await catchError(driver.launch(newSpec({ image: "ami-00000000" }))))?.fault.kind, "invalid");
    t.same(await listAlive(driver), []);
  });
}
