/** What a plugin may answer. docs/reference/plugin-protocol.md describes the protocol for plugin authors. */
import { flag, type Infer, list, number, object, oneOf, optional, record, text, wholeNumber } from "../../base/schema.ts";

/** Raise this only for a change that would break existing plugins. New methods and fields do not. */
export const PROTOCOL_VERSION = 1;

const compute = object({
  hypervisor: text,
  /** The `hypervisor` in the definitions of its VMs. Absent: the plugin's name. */
  family: optional(text),
  /** What those definitions may use (model/placement/hypervisor.ts). Unknown ones are ignored. */
  features: optional(list(text)),
  /** Besides `start`, `resume` and `destroy`, which are required. Unknown ones are ignored. */
  actions: optional(list(text)),
  arch: optional(text),
  hardwareAccelerated: optional(flag),
  /** Set if the node's own CPUs and memory are not those of the guests, as with a remote hypervisor or in Xen's dom0. */
  cpus: optional(wholeNumber),
  memoryMib: optional(wholeNumber),
});

const domain = object({
  vmId: text,
  generation: wholeNumber,
  clusterId: text,
  nodeId: text,
  name: text,
  state: oneOf("running", "paused", "gone"),
  cause: optional(oneOf("shutdown", "host", "destroyed", "crashed", "unknown")),
  detail: optional(text),
  serialSocket: optional(text),
  vncSocket: optional(text),
});

const counters = object({
  vmId: text,
  generation: wholeNumber,
  cpus: wholeNumber,
  cpuTimeNs: number,
  memoryBytes: number,
  diskReadBytes: optional(number),
  diskWriteBytes: optional(number),
  netRxBytes: optional(number),
  netTxBytes: optional(number),
});

const done = object({});

/** The result of each method. */
export const RESULTS = {
  hello: object({
    protocol: wholeNumber,
    name: text,
    version: text,
    compute: optional(compute),
    probe: optional(flag),
    cloud: optional(flag),
    schemes: optional(list(text)),
  }),
  list: object({ domains: list(domain) }),
  start: done,
  resume: done,
  destroy: done,
  pause: done,
  shutdown: done,
  reboot: done,
  reset: done,
  stats: object({ domains: list(counters) }),
  probe: object({ values: record(text) }),
  fetch: done,
};

/** The cloud driver checks the results of these itself. */
export type CloudMethod = `cloud.${string}`;
export type Method = keyof typeof RESULTS | CloudMethod;
export type Result<M extends Method> = M extends keyof typeof RESULTS ? Infer<(typeof RESULTS)[M]> : object;
export type PluginDomain = Infer<typeof domain>;

export const RESPONSE = object({
  id: wholeNumber,
  result: optional(done),
  error: optional(object({ code: optional(text), message: text })),
});
