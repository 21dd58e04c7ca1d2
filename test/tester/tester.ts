/** The random tester (docs/development/random-tester.md). */
import { readFileSync } from "node:fs";
import { METHODS, supportsDryRun } from "../../src/api/methods.ts";
import { CLUSTER_POOL_KIND } from "../../src/model/pool/drivers.ts";
import { findPoolByName } from "../../src/model/pool/pool.ts";
import { CREATE_CLOUD, hasCloud } from "./clouds.ts";
import { endRun } from "./ending.ts";
import { Generator } from "./generator.ts";
import { listStoreSetup } from "./object-lock.ts";
import type { Method } from "./operations.ts";
import { reportUnhandled, Run } from "./run.ts";
import { shrink } from "./script.ts";
import type { OpenTestbed } from "./testbed.ts";
import { listProcedures } from "./procedures.ts";

export interface Outcome {
  seed: number;
  script: readonly string[];
  violation: string | null;
  /** The names of the API methods that have succeeded. */
  accepted: ReadonlySet<string>;
  /** The checks that have reached a verdict. */
  checked: ReadonlySet<string>;
  transcript: readonly string[];
}

process.on("unhandledRejection", reportUnhandled);

export function listMutatingMethods(): Method[] {
  return Object.entries(METHODS).flatMap(([service, methods]) =>
    Object.keys(methods).filter((method) => supportsDryRun(`/roost.v1.${service}/${method}`)),
  ) as Method[];
}

/** @param missing the methods to prefer until they are accepted, which ends the run */
export function explore(openTestbed: OpenTestbed, seed: number, steps: number, missing?: ReadonlySet<string>): Promise<Outcome> {
  return execute(openTestbed, seed, function* (run) {
    const getDriver = (pool: string): string => findPoolByName(run.view, pool)?.kind ?? CLUSTER_POOL_KIND;
    yield `pools ${getDriver("fast")} ${getDriver("shared")}`;
    if (hasCloud(seed) && run.testbed.canRun(`roost ${CREATE_CLOUD}`)) yield `root@n1$ roost ${CREATE_CLOUD}`;
    const storeSetup = listStoreSetup(seed).map((command) => `root@n1$ roost ${command}`);
    if (storeSetup.every((line) => run.testbed.canRun(line))) yield* storeSetup;
    const generator = new Generator(run, seed, missing);
    const isCovered = (): boolean => missing !== undefined && [...missing].every((method) => run.accepted.has(method));
    for (let count = 0; count < steps && !isCovered();) for (const line of generator.next()) yield (count++, line);
  });
}

export function replay(openTestbed: OpenTestbed, seed: number, script: readonly string[]): Promise<Outcome> {
  const [, local = "dir", shared = "dir"] = /^pools (\S+) (\S+)$/.exec(script[0] ?? "") ?? [];
  return execute(
    (_, judge) => openTestbed(seed, judge, { local, shared }),
    seed,
    () => script,
  );
}

/** Returns the shortest script that was found to break the same kind of promise. */
export async function minimize(openTestbed: OpenTestbed, failure: Outcome): Promise<Outcome> {
  const classify = ({ violation }: Outcome): string | undefined => violation?.replaceAll(/[\w-]*\d[\w-]*/g, "").slice(0, 32);
  let shortest = failure;
  await shrink(failure.script, async (script) => {
    const outcome = await replay(openTestbed, failure.seed, script);
    if (classify(outcome) === classify(failure)) shortest = outcome;
    return shortest === outcome;
  });
  return shortest;
}

/** A procedure does nothing on a testbed without hosts, or in a cluster that does not meet its conditions. */
export function listSkippedProcedures({ script, checked }: Outcome): string[] {
  return [...new Set(listProcedures(script))].filter((name) => !checked.has(name));
}

/** In the format of the files in regressions/. */
export function formatOutcome({ seed, script, violation }: Outcome): string {
  return [(violation ?? "passes").trim().replaceAll(/^/gm, "# "), `seed ${seed}`, ...script].join("\n");
}

export function readScript(path: string | URL): { seed: number; script: string[] } {
  const [first = "", ...script] = readFileSync(path, "utf8")
    .split("\n")
    .filter((line) => line !== "" && !line.startsWith("#"));
  if (!/^seed \d+$/.test(first)) throw new Error(`${String(path)} must begin with \`seed NUMBER\``);
  return { seed: Number(first.replace("seed ", "")), script };
}

async function execute(openTestbed: OpenTestbed, seed: number, listSteps: (run: Run) => Iterable<string>): Promise<Outcome> {
  const run = await Run.start(seed, openTestbed);
  const script: string[] = [];
  try {
    for (const line of listSteps(run)) {
      if (run.violation !== null) break;
      script.push(line);
      if (!line.startsWith("pools ")) await run.step(line);
    }
    // What the ending itself calls does not count as covered.
    const accepted = new Set(run.accepted);
    await endRun(run);
    return { seed, script, violation: run.violation, accepted, checked: run.checked, transcript: run.transcript };
  } finally {
    await run.testbed.close();
  }
}
