/** The program behind `createFakePlugin`. Each domain is a file. It logs when each `start` and `resume` begins and ends. */
import { appendFileSync, existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import type { DomainSpec } from "../../../src/hypervisor/driver.ts";

const [dir = "", name = ""] = process.argv.slice(2);
const toPath = (vmId: string): string => join(dir, "domains", vmId);
const read = (vmId: string): DomainSpec => JSON.parse(readFileSync(toPath(vmId), "utf8")) as DomainSpec;

async function setState(method: string, spec: DomainSpec, state: string): Promise<object> {
  appendFileSync(join(dir, "calls"), `begin ${method} ${spec.name}\n`);
  while (existsSync(join(dir, `hold-${method}`))) await sleep(10);
  writeFileSync(toPath(spec.vmId), JSON.stringify({ ...spec, state }));
  appendFileSync(join(dir, "calls"), `end ${method} ${spec.name}\n`);
  return {};
}

const METHODS: Record<string, (params: { spec: DomainSpec; vmId: string }) => object> = {
  hello: () => ({ protocol: 1, name, version: "1", compute: { hypervisor: "fake", cpus: 64, actions: ["pause"] } }),
  list: () => ({ domains: readdirSync(join(dir, "domains")).map(read) }),
  start: ({ spec }) => setState("start", spec, "paused"),
  resume: ({ vmId }) => setState("resume", read(vmId), "running"),
  pause: ({ vmId }) => setState("pause", read(vmId), "paused"),
  destroy: ({ vmId }) => (rmSync(toPath(vmId)), {}),
};

writeFileSync(join(dir, "pid"), String(process.pid));
createInterface({ input: process.stdin })
  .on("close", () => process.exit())
  .on("line", (line) => {
    const { id, method, params } = JSON.parse(line) as { id: number; method: string; params: never };
    void Promise.resolve(METHODS[method]?.(params)).then((result) => console.log(JSON.stringify({ id, result })));
  });
