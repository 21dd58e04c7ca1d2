/** The methods of OpenNebula's XML-RPC API that roost serves (docs/how-to/other-clients.md#opennebula). The set is deliberately frozen. */
import { setImmediate } from "node:timers/promises";
import { delay, systemClock } from "../../base/clock.ts";
import { invalid, precondition, RoostError, throwIfInvalid, type Violation } from "../../base/errors.ts";
import { newId, newRequestId } from "../../base/ids.ts";
import { type Call, fetchCatalog, fetchHosts, fetchNetworks, fetchVms, findObject, terminateVm } from "../../cli/client/opennebula.ts";
import type { Vm__Output } from "../../gen/roost/v1/vm.ts";
import { toNumericId, toRoostName, toVmState } from "../../model/opennebula/names.ts";
import { readTemplate } from "../../model/opennebula/read.ts";
import { IMAGE_RULES } from "../../model/opennebula/rules.ts";
import { Section } from "../../model/opennebula/section.ts";
import { parseTemplate } from "../../model/opennebula/syntax.ts";
import type { VmOptions } from "../../model/opennebula/vm.ts";
import { readManifest } from "../../model/resource-fields.ts";
import { NETWORK } from "../../model/resources/network.ts";
import { type DefinitionInput, readDefinition } from "../../model/vm/definition-format.ts";
import { quote } from "../../model/vm/validator.ts";
import { toHost, toImage, toNetwork, toTemplate, toVm } from "./objects.ts";
import { buildXml, type Value } from "./xmlrpc.ts";

export interface Caller {
  call: Call;
  user: string;
  /** Set if the user can create VMs in only one vdc. It is the default for templates, as a group is in OpenNebula. */
  vdc: string;
}

export interface Method {
  /** After the session: s for a string, i for an integer, b for a boolean. Those in upper case are required. */
  params: string;
  run: (caller: Caller, ...params: never[]) => Promise<Value>;
}

const consistency = "CONSISTENCY_LINEARIZABLE";
const TASK_POLL_MS = 250;
const MAX_TERMINATED = 1_000;
const once = (): { requestId: string } => ({ requestId: newRequestId(Date.now()) });

export function unsupported(what: string): RoostError {
  return new RoostError({ kind: "unsupported", what }, "see `roost docs opennebula`");
}

/** A pool is built on the main thread, which must serve others in between. */
const ROWS_PER_TURN = 50;

/** Clients wait for the state DONE after `terminate`, but roost forgets a deleted VM's number. By `USER NUMBER`, oldest first. */
const terminated = new Map<string, Vm__Output>();

function declareKind<T extends { name: string }>(
  tag: string,
  {
    what,
    fetch,
    getId,
    toXml,
  }: { what: string; fetch: (call: Call) => Promise<T[]>; getId: (row: T) => number; toXml: (row: T) => object },
) {
  const find = async (call: Call, id: number): Promise<T> => findObject(what, await fetch(call), getId, String(id));
  async function formatPool(rows: T[]): Promise<string> {
    let elements = "";
    for (let i = 0; i < rows.length; i += ROWS_PER_TURN) {
      elements += buildXml({ [tag]: rows.slice(i, i + ROWS_PER_TURN).map(toXml) });
      await setImmediate();
    }
    return `<${tag}_POOL>${elements}</${tag}_POOL>`;
  }
  /** `end` below -1 is a page size, and `start` is then the offset. */
  async function list({ call }: Caller, owner = -2, start = -1, end = -1, keep = (_row: T): boolean => true): Promise<string> {
    if (owner > 0) throw unsupported("filtering by owner");
    const rows = (await fetch(call)).filter(keep).toSorted((a, b) => getId(a) - getId(b));
    if (end < -1) return await formatPool(rows.slice(Math.max(start, 0)).slice(0, -end));
    return await formatPool(rows.filter((row) => getId(row) >= start && (end === -1 || getId(row) <= end)));
  }
  const info: Method = { params: "Ibb", run: async ({ call }, id: number) => buildXml({ [tag]: toXml(await find(call, id)) }) };
  return { find, list, info, pool: { params: "iii", run: list } satisfies Method };
}

const VMS = declareKind("VM", { what: "VM", fetch: fetchVms, getId: ({ number }) => number, toXml: toVm });
const HOSTS = declareKind("HOST", { what: "host", fetch: fetchHosts, getId: ({ peerId }) => peerId, toXml: toHost });
const NETWORKS = declareKind("VNET", { what: "network", fetch: fetchNetworks, getId: toNumericId, toXml: toNetwork });
const IMAGES = declareKind("IMAGE", {
  what: "image",
  fetch: async (call: Call) => (await call("ImageService", "ListImages", { consistency })).images,
  getId: ({ name }) => toNumericId({ name }),
  toXml: toImage,
});
const TEMPLATES = declareKind("VMTEMPLATE", {
  what: "template",
  fetch: async (call: Call) => (await call("TemplateService", "ListTemplates", { consistency })).templates,
  getId: toNumericId,
  toXml: toTemplate,
});

function requireValid<T>({ input, violations }: { input: T; violations: Violation[] }): T {
  throwIfInvalid(violations);
  return input;
}

async function readVm(
  { call, user, vdc }: Caller,
  text: string,
  options: Pick<VmOptions, "isTemplate" | "isOverride"> = {},
): Promise<DefinitionInput> {
  const catalog = await fetchCatalog(call, text);
  const { fields } = readTemplate("template", text, { kind: "vm", catalog, sizesInMib: true, user, vdc, ...options });
  return requireValid(readDefinition(fields));
}

async function createVm(call: Call, definition: DefinitionInput, options: { hold: boolean; template?: string }): Promise<number> {
  const definitions = [{ ...definition, name: definition.name || `one-${newId().slice(-8)}` }];
  return (await call("VmService", "CreateVm", { definitions, ...options, ...once() })).vms[0]?.number ?? -1;
}

async function waitForTask(call: Call, id: string): Promise<void> {
  for (;;) {
    const { task } = await call("TaskService", "GetTask", { task: id, consistency });
    if (task?.state === "done") return;
    if (task === null || task.endedAtMs !== 0) {
      const hint = "use terminate-hard";
      throw precondition("task-failed", `the VM did not shut down, and was not deleted: ${task?.error?.message ?? task?.state}`, hint);
    }
    await delay(systemClock, TASK_POLL_MS);
  }
}

/** A termination outlives its request, and with it the caller's quota, so a repeated request must not start another. */
const terminations = new Map<string, Promise<void>>();

async function terminateOnce(caller: Caller, vm: Vm__Output, mode: "graceful" | "hard"): Promise<void> {
  const key = `${caller.user} ${vm.id} ${mode}`;
  const ending = terminations.get(key) ?? terminate(caller, vm, mode).finally(() => terminations.delete(key));
  terminations.set(key, ending);
  await ending;
}

async function terminate({ call, user }: Caller, vm: Vm__Output, mode: "graceful" | "hard"): Promise<void> {
  await terminateVm(call, vm, { mode, newId: () => once().requestId, waitForTask: (id) => waitForTask(call, id) });
  terminated.set(`${user} ${vm.number}`, { ...vm, state: "deleted", stateSinceMs: Date.now(), node: "", definition: null });
  if (terminated.size > MAX_TERMINATED) terminated.delete(terminated.keys().next().value ?? "");
}

async function runAction(caller: Caller, action: string, id: number): Promise<number> {
  const { call } = caller;
  const vm = await VMS.find(call, id);
  const request = { vm: vm.id, ...once() };
  const force = action.endsWith("-hard");
  if (/^terminate(?:-hard)?$/.test(action)) await terminateOnce(caller, vm, force ? "hard" : "graceful");
  else if (/^(?:poweroff|undeploy)(?:-hard)?$/.test(action)) await call("VmService", "StopVm", { ...request, force });
  else if (/^reboot(?:-hard)?$/.test(action)) await call("VmService", "RestartVm", { ...request, force });
  else if (action === "suspend" || action === "stop") await call("VmService", "SuspendVm", request);
  else if (action === "resume" || action === "release") await call("VmService", vm.state === "paused" ? "UnpauseVm" : "StartVm", request);
  else throw unsupported(`the action ${quote(action)}`);
  return id;
}

async function toPlacement(call: Call, id: number, host: number, datastore: number): Promise<{ vm: string; node: string }> {
  if (datastore > 0) throw unsupported("choosing a datastore");
  return { vm: (await VMS.find(call, id)).id, node: (await HOSTS.find(call, host)).name, ...once() };
}

const VM_POOL: Method = {
  params: "iiiis",
  async run(caller, owner?: number, start?: number, end?: number, state: number = -1, search: string = "") {
    if (search !== "") throw unsupported("searching by attribute");
    return await VMS.list(caller, owner, start, end, (vm) => state < 0 || toVmState(vm)[0] === state);
  },
};

/** By name, without `one.`. */
export const METHODS: Readonly<Record<string, Method>> = {
  "system.version": { params: "", run: () => Promise.resolve("6.8.0") },
  "clusterpool.info": { params: "", run: () => Promise.resolve(buildXml({ CLUSTER_POOL: { CLUSTER: { ID: 0, NAME: "default" } } })) },

  "vmpool.info": VM_POOL,
  "vmpool.infoextended": VM_POOL,
  "vm.info": {
    params: "Ib",
    async run({ call, user }, id: number) {
      // A VM that was restored from the trash has its number again.
      const vm = (await fetchVms(call)).find(({ number }) => number === id) ?? terminated.get(`${user} ${id}`);
      return buildXml({ VM: toVm(vm ?? (await VMS.find(call, id))) });
    },
  },
  "vm.allocate": {
    params: "Sb",
    run: async (caller, text: string, hold: boolean = false) => createVm(caller.call, await readVm(caller, text), { hold }),
  },
  "vm.action": { params: "SI", run: runAction },
  "vm.deploy": {
    params: "IIbis",
    async run({ call }, id: number, host: number, _enforce?: boolean, datastore: number = -1, nics: string = "") {
      if (nics !== "") throw unsupported("choosing networks at deployment");
      await call("VmService", "StartVm", await toPlacement(call, id, host, datastore));
      return id;
    },
  },
  "vm.migrate": {
    params: "IIbbii",
    async run({ call }, id: number, host: number, live: boolean = false, _enforce?: boolean, datastore: number = -1, type: number = 0) {
      if (type !== 0) throw unsupported("powering off a VM to migrate it");
      await call("VmService", "MigrateVm", { ...(await toPlacement(call, id, host, datastore)), mode: live ? "live" : "" });
      return id;
    },
  },

  "hostpool.info": HOSTS.pool,
  "host.info": HOSTS.info,
  "host.status": {
    params: "II",
    async run({ call }, id: number, status: number) {
      if (status !== 0 && status !== 1) throw unsupported(`the host status ${status}`);
      await call("NodeService", status === 0 ? "EnableNode" : "DisableNode", { node: (await HOSTS.find(call, id)).id, ...once() });
      return id;
    },
  },

  "vnpool.info": NETWORKS.pool,
  "vn.info": NETWORKS.info,
  "vn.allocate": {
    params: "Si",
    async run({ call }, text: string, cluster: number = -1) {
      if (cluster > 0) throw unsupported("choosing a cluster");
      const { fields } = readTemplate("template", text, { kind: "network", catalog: { pools: [], networks: [], images: [], hosts: [] } });
      const { network } = await call("ResourceService", "CreateNetwork", { ...requireValid(readManifest(NETWORK, fields)), ...once() });
      return toNumericId(network!);
    },
  },
  "vn.delete": {
    params: "I",
    async run({ call }, id: number) {
      await call("ResourceService", "DeleteNetwork", { name: (await NETWORKS.find(call, id)).id, ...once() });
      return id;
    },
  },

  "imagepool.info": IMAGES.pool,
  "image.info": IMAGES.info,
  "image.allocate": {
    params: "Sib",
    async run({ call }, text: string, datastore: number = -1) {
      // Clients must send a datastore, and 1 is OpenNebula's default.
      if (datastore > 1) throw invalid("datastore", "expected 1", "choose a pool with the attribute POOL");
      const template = new Section(parseTemplate("template", text));
      const [name = "", source = "", checksum = "", pool = ""] = ["NAME", "PATH", "SHA256", "POOL"].map((key) => template.text(key));
      template.choice("TYPE", ["os", "cdrom", "datablock"]);
      template.finish("template", IMAGE_RULES);
      await call("ImageService", "ImportImage", { name: toRoostName(name), source, checksum, pool, ...once() });
      return toNumericId({ name: toRoostName(name) });
    },
  },
  "image.delete": {
    params: "Ib",
    async run({ call }, id: number) {
      await call("ImageService", "DeleteImage", { image: (await IMAGES.find(call, id)).id, ...once() });
      return id;
    },
  },

  "templatepool.info": TEMPLATES.pool,
  "template.info": TEMPLATES.info,
  "template.allocate": {
    params: "S",
    async run(caller, text: string) {
      const definition = await readVm(caller, text, { isTemplate: true });
      const { template } = await caller.call("TemplateService", "DefineTemplate", { definition, ...once() });
      return toNumericId(template!);
    },
  },
  "template.instantiate": {
    params: "Isbsb",
    async run(caller, id: number, name: string = "", hold: boolean = false, extra: string = "", isPersistent: boolean = false) {
      if (isPersistent) throw unsupported("a persistent copy of a template");
      const { call } = caller;
      const overrides = await readVm(caller, extra, { isTemplate: true, isOverride: true });
      const definition = { ...overrides, noNics: false, ...(name !== "" && { name: toRoostName(name) }) };
      return await createVm(call, definition, { hold, template: (await TEMPLATES.find(call, id)).id });
    },
  },
  "template.delete": {
    params: "Ib",
    async run({ call }, id: number, withImages: boolean = false) {
      if (withImages) throw unsupported("deleting the images of a template");
      await call("TemplateService", "DeleteTemplate", { template: (await TEMPLATES.find(call, id)).id, ...once() });
      return id;
    },
  },
};
