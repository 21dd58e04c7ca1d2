/** A cloud in memory. Its instances change state after a delay, and its requests can fail in the ways that real ones do. */
import type { Clock } from "../../../src/base/clock.ts";
import { denied, exhausted, invalid, unavailable } from "../../../src/base/errors.ts";
import type { CloudDriver, DeviceReport, Instance, InstanceSpec, InstanceState } from "../../../src/cloud/driver.ts";
import type { VmDevices } from "../../../src/model/cloud/devices.ts";

type Method = "devices" | "list" | "launch" | "start" | "stop" | "reboot" | "terminate";

/**
 * `lost`: the request takes effect, but its response is lost. `late`: it times out, and takes effect a minute later. `misconfigured`: it is invalid
 * even if it repeats one that has succeeded.
 */
export type CloudFault = "throttled" | "lost" | "late" | "no-capacity" | "denied" | "invalid" | "misconfigured";

export interface FakeInstance extends Instance {
  spec: InstanceSpec;
  listedAtMs: number;
  reboots: number;
}

const NEXT_STATE: Partial<Record<InstanceState, InstanceState>> = { pending: "running", stopping: "stopped", terminating: "terminated" };
const TRANSITION_MS = 2_000;
const LATENCY_MS = 100;

export class FakeCloud {
  readonly instances: FakeInstance[] = [];
  /** Decides the fate of each request. */
  fault: (method: Method) => CloudFault | null = () => null;
  /** How long a new instance is missing from the list. */
  listDelayMs = 0;
  secret = "secret";
  /** What the last pass over its devices was given, and what the next ones report. */
  devices: readonly VmDevices[] = [];
  deviceReport: DeviceReport = { resources: [], failures: [], isSettled: true };
  mayRelease = true;
  isReleased = false;
  readonly #clock: Clock;
  #starts = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Those that cost money. */
  get alive(): FakeInstance[] {
    return this.instances.filter(({ state }) => state !== "terminated");
  }

  /** Fails the next requests of one kind. */
  fail(method: Method, fault: CloudFault, times = 1): void {
    this.fault = (called) => (called === method && times-- > 0 ? fault : null);
  }

  /** Also for changes from outside the cluster. */
  setState(instance: FakeInstance, state: InstanceState): void {
    instance.state = state;
    instance.tunnelEndpoint = state === "running" ? `192.0.2.${(++this.#starts % 250) + 1}:51871` : null;
    const next = NEXT_STATE[state];
    if (next !== undefined) this.#clock.after(TRANSITION_MS, () => instance.state === state && this.setState(instance, next));
  }

  launch(spec: InstanceSpec): FakeInstance {
    const known = this.#findLaunched(spec);
    if (known !== undefined) return known;
    const { vmId, generation } = spec;
    const listedAtMs = this.#clock.monotonicMs() + this.listDelayMs;
    const id = `i-${this.instances.length + 1}`;
    const instance: FakeInstance = { id, vmId, generation, state: "pending", tunnelEndpoint: null, spec, listedAtMs, reboots: 0 };
    this.instances.push(instance);
    this.setState(instance, "pending");
    return instance;
  }

  open(secret: string): CloudDriver {
    const request = async <T>(method: Method, act: () => T, isRepeat = (): boolean => false): Promise<T> => {
      await new Promise<void>((resolve) => this.#clock.after(LATENCY_MS, resolve));
      const fault = secret === this.secret ? this.fault(method) : "denied";
      if (fault === "denied") throw denied("injected", "the credentials are wrong");
      if (fault === "throttled") throw unavailable("injected", "the request was throttled");
      if (fault === "no-capacity" && !isRepeat()) throw exhausted("injected", "the cloud has no capacity");
      if (fault === "misconfigured") throw invalid("network", "not found");
      if (fault === "invalid" && !isRepeat()) throw invalid("image", "not found");
      if (fault === "late") this.#clock.after(60_000, act);
      const result = fault === "late" ? undefined : act();
      if (fault === "lost" || fault === "late") throw unavailable("injected", "the request got no response");
      return structuredClone(result as T);
    };
    const change = (method: Method, id: string, from: InstanceState[], to: InstanceState): Promise<InstanceState> =>
      request(method, () => {
        const instance = this.#get(id);
        if (from.includes(instance.state)) this.setState(instance, to);
        return instance.state;
      });
    return {
      check: () => (secret === this.secret ? Promise.resolve() : Promise.reject(denied("injected", "the credentials are wrong"))),
      list: () => request("list", () => this.instances.filter(({ listedAtMs }) => listedAtMs <= this.#clock.monotonicMs())),
      launch: (spec) =>
        request(
          "launch",
          () => this.launch(spec),
          () => this.#findLaunched(spec) !== undefined,
        ),
      start: async (id) => void (await change("start", id, ["stopped"], "pending")),
      stop: async (id) => void (await change("stop", id, ["running"], "stopping")),
      reboot: async (id) => void (await request("reboot", () => this.#get(id).reboots++)),
      terminate: (id) => change("terminate", id, ["pending", "running", "stopping", "stopped"], "terminating"),
      syncDevices: async (wanted, { mayRelease }) => {
        this.mayRelease = mayRelease;
        await request("devices", () => (this.devices = wanted));
        return this.deviceReport;
      },
      release: async () => void (this.isReleased = true),
      close: async () => {},
    };
  }

  #findLaunched({ vmId, generation }: InstanceSpec): FakeInstance | undefined {
    return this.instances.find((one) => one.vmId === vmId && one.generation === generation);
  }

  #get(id: string): FakeInstance {
    const instance = this.instances.find((one) => one.id === id);
    if (instance === undefined) throw unavailable("injected", `instance ${id} is not listed`);
    return instance;
  }
}
