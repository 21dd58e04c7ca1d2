/** `roost driver test`: runs the driver contract on a plugin, in a temporary directory and under a cluster ID of its own. */
import { copyFile, realpath, readFile, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { sleep } from "../base/async/timeout.ts";
import { systemClock } from "../base/clock.ts";
import { asRoostError, precondition } from "../base/errors.ts";
import { ignore } from "../base/failures.ts";
import { newId } from "../base/ids.ts";
import { silentLogger } from "../base/log.ts";
import { runProbes } from "../agent/node/custom-probes.ts";
import { transferImage } from "../agent/node/plugins.ts";
import { CORE_CASES, type CoreHarness, runCase, waitUntil } from "../hypervisor/contract/cases.ts";
import { GUEST_UP, guestDisk } from "../hypervisor/contract/guest.ts";
import { openScriptDriver } from "../hypervisor/script/driver.ts";
import { Plugin } from "../hypervisor/script/plugin.ts";
import type { DriverTestOptions, DriverTestResult } from "../model/cluster/offline-reports.ts";
import { identifyImage, inspectImage } from "../storage/images/header.ts";
import { createTempDir } from "../base/files/runtime-dirs.ts";

/** Without a serial console, nothing shows when the guest has booted. */
const BLIND_BOOT_MS = 10_000;
const IMAGE_BOOT_TIMEOUT_MS = 600_000;

/** @throws RoostError if the plugin cannot be started, or its `hello` is invalid */
export async function* testPlugin(program: string, { url, guest, signal }: DriverTestOptions): AsyncGenerator<DriverTestResult> {
  await using cleanup = new AsyncDisposableStack();
  const plugin = cleanup.use(await Plugin.start(program, { kind: "compute" }));
  const { compute, probe = false, cloud = false, schemes = [] } = await plugin.hello();
  if (compute === undefined && !probe && !cloud && schemes.length === 0) {
    const hint = "see `roost docs plugin-protocol`";
    throw precondition("plugin-unusable", "the plugin declares none of `compute`, `cloud`, `probe` and `schemes`", hint);
  }
  const dir = cleanup.use(await createTempDir(join(tmpdir(), "roost-"))).path;
  if (cloud || schemes.length > 0)
    yield await attempt("hello works in the jail", async () => {
      using confined = await Plugin.start(program, { kind: "unknown" });
      await confined.hello();
      return "passed";
    });
  // They would need an account, and cost money.
  if (cloud) yield await attempt("the cloud methods follow the contract", async () => "skipped");
  if (probe)
    yield await attempt("probe returns valid values", async () => {
      const { problems, plugins } = await runProbes(dir, undefined, [program]);
      const problem = problems[0] ?? plugins?.[0]?.problem ?? "";
      if (problem !== "") throw precondition("plugin-unusable", problem);
      return "passed";
    });
  if (schemes.length > 0)
    yield await attempt("fetch downloads the image at --url", async () => {
      if (url === undefined) return "skipped";
      const path = join(await realpath(dir), "image");
      await writeFile(path, "");
      await transferImage([program], url, path, signal);
      await identifyImage(path, url);
      return "passed";
    });
  if (compute === undefined) return;
  const harness = cleanup.adopt(await openPluginHarness(program, dir, guest), ({ driver }) => driver.close());
  for (const one of CORE_CASES) if (!signal.aborted) yield await attempt(one.name, () => runCase(harness, one));
}

async function attempt(name: string, run: () => Promise<"passed" | "skipped">): Promise<DriverTestResult> {
  return await run().then(
    (result) => ({ name, result, reason: "" }),
    (thrown: unknown) => ({ name, result: "failed", reason: asRoostError(thrown).message }),
  );
}

async function openPluginHarness(program: string, dir: string, guest: DriverTestOptions["guest"]): Promise<CoreHarness> {
  const { format } = guest === undefined ? ({ format: "raw" } as const) : await inspectImage(guest.path, guest.path);
  const [memoryMib, readyText] = guest === undefined ? [64, GUEST_UP] : [256, guest.readyText];
  const clusterId = newId();
  const options = { program, dir, clusterId, owns: (id: string) => id === "n1", clock: systemClock, log: silentLogger, pollMs: 200 };
  const driver = await openScriptDriver(options);
  return {
    driver,
    clusterId,
    again: () => openScriptDriver(options),
    async spec(vm) {
      const path = join(dir, `${vm.vmId}-${vm.generation}.${format}`);
      await (guest === undefined ? writeFile(path, guestDisk()) : copyFile(guest.path, path));
      const source = { kind: "file", path, format } as const;
      const disks = [{ source, target: "vda", bus: "virtio", device: "disk", readonly: false, cache: "default" } as const];
      return { ...vm, clusterId, nodeId: "n1", cpus: 1, memoryMib, boot: null, disks, nics: [], serialLogPath: `${path}.log` };
    },
    async guestReady({ serialLogPath }, boots = 1) {
      if (!(await driver.capabilities()).actions.includes("console")) return await sleep(BLIND_BOOT_MS);
      const read = (): Promise<string> => readFile(serialLogPath ?? "", "utf8").catch(ignore("ENOENT", ""));
      const isReady = async (): Promise<boolean> => (await read()).split(readyText).length > boots;
      await waitUntil(`"${readyText}" in the serial log`, isReady, guest && IMAGE_BOOT_TIMEOUT_MS);
    },
  };
}
