/**
 * What the jail adds to the programs that a VM's start or a failover waits for. Each is run inside and outside of it in turn.
 *
 * `npm run bench -- jail [RUNS]`, as root.
 */
// @smoke 3
import { mkdtempDisposable, writeFile } from "node:fs/promises";
import { join } from "node:path";
import type { AnyConfinement } from "../../src/base/process/jail.ts";
import { PRIVILEGES } from "../../src/base/process/privileges.ts";
import { runProgram } from "../../src/base/process/run.ts";
import { UNCONFINED } from "../support/real/programs.ts";

const runs = Number(process.argv[2] ?? 100);

async function timeMs([program = "", ...args]: string[], confinement: AnyConfinement): Promise<number> {
  const startMs = performance.now();
  await runProgram(program, args, { ...(confinement as object), timeoutMs: 60_000 });
  return performance.now() - startMs;
}

function median(values: number[]): number {
  return values.toSorted((a, b) => a - b)[values.length >> 1]!;
}

await using dir = await mkdtempDisposable("/var/tmp/roost-bench-");
const volume = join(dir.path, "volume");
await writeFile(volume, "");

const CASES: [string[], AnyConfinement][] = [
  [["ip", "-json", "link"], { privileges: PRIVILEGES.networkTool }],
  [["nft", "list", "chains"], { privileges: PRIVILEGES.networkTool }],
  [["qemu-img", "create", "-q", "-f", "qcow2", volume, "1G"], { privileges: PRIVILEGES.volumeTool, files: { write: [volume] } }],
  // What every fence agent begins with.
  [["/usr/bin/python3", "-c", "import ssl, subprocess"], { privileges: PRIVILEGES.fenceAgent }],
];

for (const [command, confinement] of CASES) {
  const inside: number[] = [];
  const outside: number[] = [];
  for (let i = 0; i < runs; i++) {
    inside.push(await timeMs(command, confinement));
    outside.push(await timeMs(command, UNCONFINED));
  }
  const addedMs = median(inside) - median(outside);
  const ratio = median(inside) / median(outside);
  console.log(`${command[0]}: ${median(inside).toFixed(1)} ms in the jail, ${addedMs.toFixed(1)} ms more, ${ratio.toFixed(2)} ×`);
}
