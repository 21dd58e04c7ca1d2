/** Decides which checks and test files run at the same time. */

/**
 * - `shared`: runs beside other jobs, one for each core. This is the default.
 * - `exclusive`: has the machine to itself, because it measures failover times, would be fenced without CPU time, or inspects the host.
 * - `background`: only computes and never looks at a clock, so it can use the CPU time that exclusive jobs leave idle.
 */
export type Lane = "shared" | "exclusive" | "background";

export interface Job {
  lane: Lane;
  run(priority: "normal" | "idle"): Promise<void>;
}

/** Reads a test file's lane from a line such as `// @lane exclusive: measures failover times`. */
export function parseLane(source: string): Lane {
  const lane = /^\/\/ @lane (\w+)/m.exec(source)?.[1] ?? "shared";
  if (lane !== "shared" && lane !== "exclusive" && lane !== "background")
    throw new Error(`unknown lane ${lane}: use exclusive or background`);
  return lane;
}

/**
 * Runs the exclusive jobs one by one, with background jobs beside them at idle priority. Then runs all other jobs in the given order, one for
 * each core. Put short jobs last, so that all cores finish together.
 */
export async function runJobs(jobs: readonly Job[], cores: number): Promise<void> {
  const inLane = (lane: Lane): Job[] => jobs.filter((job) => job.lane === lane);
  const [exclusive, background, shared] = [inLane("exclusive"), inLane("background"), inLane("shared")];
  let exclusiveRunning = exclusive.length > 0;
  const exclusiveDone = (async () => {
    for (const job of exclusive) await job.run("normal");
    exclusiveRunning = false;
  })();
  const work = async (core: number): Promise<void> => {
    while (core > 0 && exclusiveRunning && background.length > 0) await background.shift()?.run("idle");
    await exclusiveDone;
    for (let job; (job = background.shift() ?? shared.shift()) !== undefined;) await job.run("normal");
  };
  await Promise.all(Array.from({ length: cores }, (_, core) => work(core)));
}

/** Each job has a session of its own. With autogroups Linux shares the CPUs equally among sessions, so `nice` alone would do nothing. */
export function atIdlePriority(command: readonly string[]): string[] {
  return ["sh", "-c", '{ echo 19 >/proc/self/autogroup; } 2>/dev/null; exec nice -n 19 "$@"', "sh", ...command];
}
