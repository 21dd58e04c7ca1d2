/** roost driver: the nodes' drivers and plugins. */
import { resolve } from "node:path";
import { sanitize } from "../../../base/text/sanitize.ts";
import type { Node__Output } from "../../../gen/roost/v1/node.ts";
import type { DriverTestResult } from "../../../model/cluster/offline-reports.ts";
import type { RoostCommand } from "../../command.ts";
import { EXIT, Exit } from "../../exit.ts";
import type { Handlers } from "../../handlers.ts";
import type { Io } from "../../io.ts";
import { isHumanFormat, printList, printValue } from "../../output/format.ts";

function listDrivers({ name: node, driver, hypervisor, state, stateReason, plugins, witness }: Node__Output) {
  const status = (problem: string): string => (state === "unreachable" || state === "fenced" ? "unknown" : problem || "ok");
  const compute = {
    node,
    name: driver,
    provides: "compute",
    version: hypervisor,
    status: status(state === "not-ready" ? stateReason : ""),
  };
  return [
    ...(witness || driver === "" ? [] : [compute]),
    ...plugins.map(({ name, version, probe, cloud, schemes, problem }) => {
      const provides = [...(probe ? ["probe"] : []), ...(cloud ? ["cloud"] : []), ...schemes.map((scheme) => `${scheme}://`)].join(", ");
      return { node, name, provides, version, status: status(problem) };
    }),
  ];
}

export function addDriverCommands(program: RoostCommand, io: Io, handlers: Handlers): void {
  const driver = program.command("driver").description("List the nodes' drivers and plugins, and test a plugin. See `roost docs plugins`.");
  driver
    .command("list")
    .description("List each node's compute driver and plugins")
    .sessionAction(async (session) => {
      const { nodes } = await session.call("NodeService", "ListNodes", { consistency: session.consistency });
      const columns = (["node", "name", "provides", "version", "status"] as const).map((key) => ({
        header: key.toUpperCase(),
        cell: (row: Record<typeof key, string>) => row[key],
      }));
      await printList(io, driver.outputFormat(), nodes.flatMap(listDrivers), columns, (row) => row);
    });
  driver
    .command("test <program>")
    .summary("Run the contract suite against a plugin")
    .description(
      "Run the contract suite against a plugin on this machine. It needs no cluster. A compute plugin starts and destroys small test VMs.",
    )
    .option("--url <url>", "Image to download with a transfer plugin")
    .option("--image <file>", "Raw or qcow2 disk for a compute plugin to boot (default: a built-in guest that needs a BIOS)")
    .option("--ready <text>", "Text that the guest of `--image` prints on its console when it has booted", "login:")
    .action(async (path: string, { url, image, ready }: { url?: string; image?: string; ready: string }) => {
      const guest = image === undefined ? undefined : { path: resolve(image), readyText: ready };
      const format = driver.outputFormat();
      const results: DriverTestResult[] = [];
      for await (const one of await handlers.testPlugin(resolve(path), { url, guest, signal: io.signal })) {
        results.push(one);
        if (isHumanFormat(format)) io.out(`${one.result.padEnd(7)}  ${one.name}${one.reason === "" ? "" : `: ${sanitize(one.reason)}`}\n`);
      }
      if (!isHumanFormat(format)) await printValue(io, format, results);
      if (results.some(({ result }) => result === "failed")) throw new Exit(EXIT.failed);
    });
}
