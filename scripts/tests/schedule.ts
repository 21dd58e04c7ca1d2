/** Decides which checks and test files run at the same time. */

/**
 * - `shared`: runs beside other jobs, one for each core.
 * - `exclusive`: has the machine to itself, because it measures failover times, would be fenced without CPU time, or inspects the host.
 * - `background`: only computes and never looks at a clock, so it can use the CPU time that exclusive jobs leave idle.
 */
export type Lane = "shared" | "exclusive" | "background";

export type Priority = "normal" | "idle";

export interface Job {
  lane: Lane;
  /** Whether it starts daemons or guests, whose deadlines an overloaded machine would miss. */
  isReal: boolean;
  run(priority: Priority): Promise<void>;
}

/** Reads a test file's lane from a line such as `// @lane exclusive: measures failover times`. */
export function parseLane(source: string, defaultLane: Lane): Lane {
  const lane = /^\/\/ @lane (\w+)/m.exec(source)?.[1] ?? defaultLane;
  if (lane !== "shared" && lane !== "exclusive" && lane !== "background")
    throw new Error(`unknown lane ${lane}: use shared, exclusive or background`);
  return lane;
}

/** Whether `--fast` leaves a test file out. A file that takes over seven seconds has the line `// @slow`, unless it is in the background lane. */
export function isSlow(source: string): boolean {
  return parseLane(source, "shared") === "background" || /^\/\/ @slow$/m.test(source);
}

/**
 * Runs the exclusive jobs one by one, with background jobs beside them at idle priority. Then runs all other jobs in the given order, one for
 * each core. Because tests also wait, one more runs beside them, but never a real one. Put short jobs last, so that all cores finish together.
 */
export async function runJobs(jobs: readonly Job[], cores: number): Promise<void> {
  const inLane = (lane: Lane): Job[] => jobs.filter((job) => job.lane === lane);
  const exclusive = inLane("exclusive");
  const background = inLane("background");
  const shared = inLane("shared");
  let exclusiveRunning = exclusive.length > 0;
  const exclusiveDone = (async () => {
    for (const job of exclusive) await job.run("normal");
    exclusiveRunning = false;
  })();
  const work = async (): Promise<void> => {
    while (exclusiveRunning && background.length > 0) await background.shift()?.run("idle");
    await exclusiveDone;
    for (let job; (job = background.shift() ?? shared.shift()) !== undefined;) await job.run("normal");
  };
  const workExtra = async (): Promise<void> => {
    await exclusiveDone;
    for (let i; (i = shared.findIndex((job) => !job.isReal)) >= 0;) await shared.splice(i, 1)[0]?.run("normal");
  };
  await Promise.all([...Array.from({ length: cores }, work), workExtra()]);
}

/** Each job has a session of its own. With autogroups Linux shares the CPUs equally among sessions, so `nice` alone would do nothing. */
export function atIdlePriority(command: readonly string[]): string[] {
  return ["sh", "-c", '{ echo 19 >/proc/self/autogroup; } 2>/dev/null; exec nice -n 19 "$@"', "sh", ...command];
}
