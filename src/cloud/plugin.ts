/** The cloud driver that passes each call to a plugin (docs/reference/plugin-protocol.md). */
import { unavailable } from "../base/errors.ts";
import { type Infer, list, object, oneOf, optional, type SchemaNode, text, validateSchema, wholeNumber } from "../base/schema.ts";
import type { CloudContext, CloudDriver, Instance } from "./driver.ts";
import { renderUserData } from "./user-data.ts";

const state = oneOf("pending", "running", "stopping", "stopped", "terminating", "terminated");
const instance = object({ id: text, vmId: text, generation: wholeNumber, state, tunnelEndpoint: optional(text) });
const done = object({});

export function createPluginDriver({ cloud, clusterId, callPlugin }: CloudContext): CloudDriver {
  const { plugin = "", name, endpoint, secret, options = {} } = cloud;
  const rejectResponse = (method: string, why: string): never => {
    throw unavailable("cloud-invalid-response", `plugin ${plugin} sent an invalid response to \`cloud.${method}\`: ${why}`);
  };
  const call = async <Result extends SchemaNode>(method: string, schema: Result, params: object = {}): Promise<Infer<Result>> => {
    const result = await callPlugin(plugin, `cloud.${method}`, { cloud: { name, endpoint, secret, options }, clusterId, ...params });
    const violation = validateSchema(schema, result);
    return violation === null ? (result as Infer<Result>) : rejectResponse(method, `result${violation}`);
  };
  // Its id and its endpoint are replicated, displayed and passed to `wg`.
  const toInstance = (method: string, found: Infer<typeof instance>): Instance => {
    const { id, vmId, generation, tunnelEndpoint = null } = found;
    if (!/^[\w./:-]{0,200}$/.test(id)) rejectResponse(method, "an id has other characters than letters, digits and `_./:-`");
    if (!/^(?:\d{1,3}\.){3}\d{1,3}:\d{1,5}$/.test(tunnelEndpoint ?? "0.0.0.0:0"))
      rejectResponse(method, "a tunnelEndpoint is not IPV4:PORT");
    return { id, vmId, generation, state: found.state, tunnelEndpoint };
  };
  return {
    check: async () => void (await call("check", done)),
    list: async () => (await call("list", object({ instances: list(instance) }))).instances.map((one) => toInstance("list", one)),
    async launch(spec) {
      const { context: _, ...fields } = spec;
      const launched = toInstance("launch", await call("launch", instance, { spec: { ...fields, userData: renderUserData(spec) } }));
      const isSame = launched.vmId === spec.vmId && launched.generation === spec.generation;
      return isSame ? launched : rejectResponse("launch", "it is the instance of another VM or generation");
    },
    start: async (id) => void (await call("start", done, { id })),
    stop: async (id, how) => void (await call("stop", done, { id, force: how === "force" })),
    reboot: async (id) => void (await call("reboot", done, { id })),
    terminate: async (id) => (await call("terminate", object({ state }), { id })).state,
    close: async () => {},
  };
}
