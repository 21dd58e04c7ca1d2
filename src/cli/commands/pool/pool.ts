/** roost pool drivers and take-over. The standard verbs come from src/cli/resource.ts. */
import { listPoolProblems } from "../../../model/resources/pool.ts";
import type { RoostCommand } from "../../command.ts";
import type { Io } from "../../io.ts";

export function addPoolVerbs(group: RoostCommand, io: Io): void {
  group
    .command("drivers")
    .description("List storage drivers and their settings")
    .sessionAction(async ({ call, isStructured, print, json }) => {
      const { drivers } = await call("PoolService", "ListPoolDrivers", {});
      if (isStructured) return print(drivers.map(json("PoolDriver")));
      for (const driver of drivers) {
        io.out(`${driver.name}: ${driver.about}\n`);
        for (const { name, about, optional, secret } of driver.settings) {
          const option = name === "path" ? "--path PATH" : secret ? `${name}=… in --secrets-file` : `--set ${name}=…`;
          io.out(`  ${option}  ${about}${optional ? " (optional)" : ""}\n`);
        }
      }
    });
  group
    .command("take-over <pool>")
    .summary("Take over a pool's directory with its current contents")
    .description(
      "Take over a pool's directory with its current contents. Use this after replacing a disk, or to reuse the directory of a removed node or a deleted pool.",
    )
    .option("--node <node>", "Node that has the directory (not needed for a shared pool)")
    .sessionAction(async ({ call }, name: string, { node = "" }: { node?: string }) => {
      const { pool } = await call("PoolService", "TakeOverPool", { name, node });
      const missing = pool === null ? "" : listPoolProblems(pool).join("; ");
      io.out(`${name}: ${missing === "" ? "available on all nodes" : `still unavailable on ${missing}`}\n`);
    });
}
