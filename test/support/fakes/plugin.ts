/** A compute plugin without guests, which runs as a real process. */
import { mkdir, readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";

export interface FakePlugin {
  program: string;
  /** Has a file for each domain, named by its VM's id. */
  domainsDir: string;
  readPid(): Promise<number>;
  /** Lines such as `begin start web1` and `end start web1`. */
  readCalls(): Promise<string[]>;
  /** Keeps calls of the method from ending until the returned function is called. */
  hold(method: string): Promise<() => Promise<void>>;
}

export async function createFakePlugin(dir: string, name = "fake"): Promise<FakePlugin> {
  const program = join(dir, name);
  const domainsDir = join(dir, "domains");
  await mkdir(domainsDir, { recursive: true });
  const script = `#!/bin/sh\nexec '${process.execPath}' --no-warnings '${join(import.meta.dirname, "plugin-main.ts")}' '${dir}' ${name}\n`;
  await writeFile(program, script, { mode: 0o755 });
  return {
    program,
    domainsDir,
    readPid: async () => Number(await readFile(join(dir, "pid"), "utf8")),
    readCalls: async () => (await readFile(join(dir, "calls"), "utf8").catch(() => "")).split("\n").slice(0, -1),
    async hold(method) {
      await writeFile(join(dir, `hold-${method}`), "");
      return () => rm(join(dir, `hold-${method}`), { force: true });
    },
  };
}
