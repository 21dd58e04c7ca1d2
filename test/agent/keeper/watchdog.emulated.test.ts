/** A real keeper and the kernel's real softdog, in an emulated machine: the host is reset in time when it must be, and never else. */
// @area ha
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { build } from "esbuild";
import t from "tap";
import { unpackKernel } from "../../../scripts/guest.ts";
import { cpioArchive } from "../../../scripts/guest/cpio.ts";
import { baseSystem, fileEntry, findKernel, withLibraries } from "../../../scripts/machine/files.ts";
import { Machine } from "../../../scripts/machine/machine.ts";
import type { Seen, Trial } from "./fixtures/watchdog-trial.ts";

/** The guardian's delay that docs/design/never-twice.md assumes. */
const DELAY_MS = 50;
const WATCHDOG = "watchdog:/dev/watchdog0";

const RESET: [Trial, string][] = [
  ["both-die", "agent and keeper die at once"],
  ["keeper-dies-later", "the keeper dies shortly before it would have frozen the VM"],
  ["keeper-stalls", "the keeper stalls while a VM runs"],
  ["new-keeper-alone", "a new keeper starts, and no agent tells it of the VM"],
  ["successor-stalls", "a successor stalls as soon as it has taken over"],
];
const NOT_RESET: [Trial, string, Seen["notes"]][] = [
  ["new-keeper", "the agent replaces a keeper that died", ["live", WATCHDOG]],
  ["successor", "a successor takes over from a running keeper", ["3000 ms", WATCHDOG, "live"]],
  ["successor-alone", "a successor gets no heartbeat, and freezes the VM", ["3000 ms", "frozen"]],
  ["blip", "a VM is frozen, and goes on", ["frozen", "live"]],
  ["cut-off", "a VM is killed in time", ["gone"]],
  ["slow-leader", "acknowledgements take more than a second", ["live"]],
  ["idle-keeper-dies", "a keeper dies that no VM needs", []],
  ["idle-keeper-stalls", "the keeper stalls after its last VM is gone", ["gone", WATCHDOG]],
  ["device-taken", "another program has the device for a while", ["live", null, WATCHDOG]],
];

async function boot(work: string): Promise<Machine> {
  const tree = await unpackKernel(work);
  const outfile = join(work, "trial.mjs");
  await build({
    entryPoints: [join(import.meta.dirname, "fixtures", "watchdog-trial.ts")],
    bundle: true,
    platform: "node",
    format: "esm",
    define: { __ROOST_VERSION__: '"trial"' },
    outfile,
  });
  const programs = await withLibraries(
    [
      ["bin/node", process.execPath],
      ["bin/nice", "/usr/bin/nice"],
    ],
    tree,
  );
  const initrdPath = join(work, "initrd");
  await writeFile(initrdPath, cpioArchive([...(await baseSystem(tree, ["softdog"])), ...programs, await fileEntry("trial.mjs", outfile)]));
  return await Machine.boot({
    name: "host",
    kernelPath: await findKernel(tree),
    initrdPath,
    cmdline: "loglevel=1",
    memoryMib: 768,
    ownTime: true,
  });
}

t.setTimeout(3_000_000);
t.test("the keeper and a real watchdog", async (t) => {
  const work = await mkdtemp(join(tmpdir(), "roost-watchdog-"));
  t.teardown(() => rm(work, { recursive: true }));
  const host = await boot(work);
  t.teardown(() => host.reset());
  await host.run("rmmod softdog; insmod /lib/modules/softdog.ko soft_margin=3 soft_noboot=1");
  const run = async (trial: Trial): Promise<Seen> => {
    const said = await host.run(`killall -q -9 node; node /trial.mjs trial ${trial}`);
    return said.startsWith("{") ? (JSON.parse(said) as Seen) : { resetMs: null, notes: [said] };
  };
  for (const [trial, what] of RESET) {
    const seen = await run(trial);
    t.ok(seen.resetMs !== null && seen.resetMs <= DELAY_MS, `reset by the deadline: ${what}: ${JSON.stringify(seen)}`);
  }
  for (const [trial, what, notes] of NOT_RESET) t.strictSame(await run(trial), { resetMs: null, notes }, `no reset: ${what}`);
});
