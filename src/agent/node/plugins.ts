/** Runs probe, transfer and cloud plugins. Each use starts a process of its own, so an idle plugin costs nothing, and a hung one affects nothing else. */
import { basename } from "node:path";
import { asRoostError, precondition, unavailable } from "../../base/errors.ts";
import { clean, Plugin } from "../../hypervisor/script/plugin.ts";
import type { CloudMethod, Result } from "../../hypervisor/script/protocol.ts";
import type { NodePlugin } from "../../model/node/node.ts";
import { findPluginScheme } from "../../model/volume/volume.ts";

/** Asks each plugin what it provides, and a probe for its values, which are returned as KEY=VALUE lines. Never throws. */
export function probePlugins(programs: readonly string[], timeoutMs: number): Promise<{ plugin: NodePlugin; lines: string[] }[]> {
  return Promise.all(
    programs.map(async (program) => {
      let info: NodePlugin = { name: basename(program), version: "", probe: false, schemes: [], problem: "" };
      try {
        const { version, probe = false, cloud, schemes = [] } = await describePlugin(program);
        info = { ...info, version, probe, ...(cloud === true && { cloud }), schemes };
        const values = probe ? await readProbe(program, timeoutMs) : {};
        return { plugin: info, lines: Object.entries(values).map(([key, value]) => clean(`${key}=${value}`, 400)) };
      } catch (thrown) {
        return { plugin: { ...info, problem: asRoostError(thrown).message }, lines: [] };
      }
    }),
  );
}

/** What a plugin may do depends on its role, so a first process only answers which roles it has. */
async function describePlugin(program: string): Promise<Result<"hello">> {
  using plugin = await Plugin.start(program, { kind: "unknown" });
  return await plugin.hello();
}

async function readProbe(program: string, timeoutMs: number): Promise<Result<"probe">["values"]> {
  using plugin = await Plugin.start(program, { kind: "probe" });
  await plugin.hello();
  return (await plugin.call("probe", {}, { timeoutMs })).values;
}

/** Writes the image at `url` into the file, through the first plugin that declares its scheme. */
export async function transferImage(programs: readonly string[], url: string, path: string, signal: AbortSignal): Promise<void> {
  const scheme = findPluginScheme(url) ?? "";
  const problems: string[] = [];
  const skip = (thrown: unknown): undefined => void problems.push(`; ${asRoostError(thrown).message}`);
  for (const program of programs) {
    const hello = await describePlugin(program).catch(skip);
    if (hello?.schemes?.includes(scheme) !== true) continue;
    using plugin = await Plugin.start(program, { kind: "transfer", path });
    await plugin.hello();
    return void (await plugin.call("fetch", { url, path }, { signal }));
  }
  const hint = "check its plugins with `roost driver list`";
  throw precondition("no-plugin", `this node has no plugin for ${scheme}:// URLs${problems.join("")}`, hint);
}

/** A cloud may take minutes to accept a launch. */
const CLOUD_TIMEOUT_MS = 120_000;

/** Only the node's own configuration names programs, so no API request can make it run another. */
export async function callCloudPlugin(programs: readonly string[], name: string, method: CloudMethod, params: object): Promise<object> {
  const program = programs.find((one) => one !== "" && basename(one) === name);
  if (program === undefined)
    throw unavailable("no-plugin", `this node has no plugin named ${name}`, "add it to `--plugins` on every voter");
  using plugin = await Plugin.start(program, { kind: "cloud" });
  if ((await plugin.hello()).cloud !== true) throw unavailable("plugin-unusable", `plugin ${name} is not a cloud driver`);
  return await plugin.call(method, params, { timeoutMs: CLOUD_TIMEOUT_MS });
}
