/** roost pool drivers and take-over. The standard verbs come from src/cli/resource.ts. */
import { type Command, Option } from "commander";
import { invalid } from "../../../base/errors.ts";
import { SOURCE_DRIVERS } from "../../../model/pool/drivers.ts";
import { listPoolProblems } from "../../../model/resources/pool.ts";
import type { RoostCommand } from "../../command.ts";
import type { Io } from "../../io.ts";

export function addPoolVerbs(group: RoostCommand, io: Io): void {
  addSourceFlags(group.commands.find((command) => command.name() === "create")!);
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
    .summary("Take over a pool's storage with its current contents")
    .description(
      "Take over a pool's storage with its current contents. An empty disk is formatted. Use this after replacing a disk, to reuse the storage of a removed node, a deleted pool or a lost cluster, for a copy of a LUN, or to take a shared pool back from a restored copy of this cluster. It is refused while somebody else is using the storage.",
    )
    .option("--node <node>", "Node that has the storage (not needed for a shared pool)")
    .option("--from-pool <id>", "For an rbd pool: the ID of the pool whose volumes to take over, if several have left some")
    .sessionAction(async ({ call }, name: string, { node = "", fromPool = "" }: { node?: string; fromPool?: string }) => {
      const { pool } = await call("PoolService", "TakeOverPool", { name, node, fromPool });
      const missing = pool === null ? "" : listPoolProblems(pool).join("; ");
      io.out(`${name}: ${missing === "" ? "available on all of its nodes" : `still unavailable on ${missing}`}\n`);
    });
}

/** Each is short for `--driver` and `--set`. `--shared` chooses between two drivers with the same flag. */
function addSourceFlags(create: Command): void {
  const byFlag = Map.groupBy(SOURCE_DRIVERS, ({ flag }) => flag);
  for (const [flag, drivers] of byFlag) {
    const help = drivers.map(
      ({ label, isRemote, settings, setting }) => `${label}${isRemote ? ", with --shared" : ""}: ${settings[setting]!.about}`,
    );
    const others = [...byFlag.keys()].flatMap((other) => (other === flag ? [] : other.slice(2)));
    create.addOption(new Option(`${flag} <source>`, help.join(". ")).conflicts(["driver", "set", "path", "nfs", ...others]));
    create.hook("preAction", () => {
      const value = create.getOptionValue(flag.slice(2)) as string | undefined;
      if (value === undefined) return;
      const isShared = create.getOptionValue("shared") === true;
      const { kind, settings, setting } = drivers.find(({ isRemote }) => isRemote === isShared) ?? drivers[0]!;
      const isLun = drivers.some((one) => one.isRemote && one.settings[one.setting]!.validate(value) === null);
      // A local disk has a WWID too, so only the nodes can judge a path.
      if (isLun && !isShared && !value.startsWith("/")) throw invalid(flag, `${value} is the WWID of a LUN`, "add `--shared`");
      const problem = settings[setting]!.validate(value);
      if (problem !== null) throw invalid(flag, problem, "`roost node discover` lists what a node has");
      create.setOptionValue("driver", kind).setOptionValue("set", [`${setting}=${value}`]);
    });
  }
}
