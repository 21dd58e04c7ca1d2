// @lane background
/** Proves that the random tester works: with each old fault put back, it must find a violation of the right kind within a few runs. */
import { execFile } from "node:child_process";
import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t from "tap";
import { MUTATIONS } from "./mutations.ts";

const TESTER = join(import.meta.dirname, "../../scripts/tester.ts");
const MAX_RUNS = 60;

for (const [name, { causes, seed, script }] of Object.entries(MUTATIONS))
  await t.test(name, async (t) => {
    await using dir = await mkdtempDisposable(join(tmpdir(), "roost-tester-"));
    const runs = script === undefined ? [`--seed=${seed}`, `--seeds=${MAX_RUNS}`] : [join(import.meta.dirname, "regressions", script)];
    const args = [TESTER, "--only-dir", ...runs, `--out=${dir.path}`, `--until=${causes}`];
    const output = await new Promise<string>((resolve) => {
      execFile(process.execPath, args, { env: { ...process.env, TESTER_MUTATION: name } }, (_error, stdout) => resolve(stdout));
    });
    t.comment(output);
    t.match(output, new RegExp(`txt: ${causes}`));
  });
