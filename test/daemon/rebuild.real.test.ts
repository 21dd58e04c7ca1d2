/** A new cluster takes the VMs of a lost one over from its directories, as in docs/how-to/recovery.md#rebuild. The agents are real, and simulate their guests. */
import { mkdir, readdir, readFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import type { Vm__Output } from "../../src/gen/roost/v1/vm.ts";
import type { Volume__Output } from "../../src/gen/roost/v1/volume.ts";
import { type Host, Hosts } from "../support/real/loopback-hosts.ts";

t.setTimeout(300_000);
t.test("a rebuild from a shared and a local directory", async (t) => {
  const hosts = await Hosts.create();
  t.teardown(() => hosts.close());
  const root = join(hosts.root, "pools");
  const [sharedDir, localDir] = ["shared", "local"].map((name) => join(root, name)) as [string, string];
  await mkdir(sharedDir, { recursive: true });
  const found = async (name: string, sharedPool: string): Promise<Host> => {
    const host = await hosts.add(name);
    await host.up("--pool-dirs", root);
    await host.must("pool", "create", sharedPool, "--path", sharedDir, "--shared");
    await host.must("pool", "create", "local", "--path", localDir);
    return host;
  };
  const readDisks = async (): Promise<Buffer[]> => {
    const names = (await readdir(root, { recursive: true })).filter((name) => name.endsWith(".qcow2")).toSorted();
    return await Promise.all(names.map((name) => readFile(join(root, name))));
  };

  const old = await found("old", "shared");
  await old.must(..."vm create web --memory 64M --pool shared --disk 8M --wait".split(" "));
  await old.must(..."vm create db --memory 64M --pool local --disk 8M --wait".split(" "));
  await old.kill();
  const disks = await readDisks();
  t.equal(disks.length, 2);

  const host = await found("new", "nas");
  const roost = (line: string): Promise<string> => host.must(...line.split(" "));
  const list = async <T>(kind: string): Promise<T[]> => JSON.parse(await roost(`${kind} list -o json`)) as T[];
  for (const line of ["pool take-over nas --yes", "pool take-over local --node new --yes"]) {
    const { code, err } = await host.roost(...line.split(" "));
    t.match({ code, err }, { code: 4, err: /from another cluster.*all hosts of that cluster are off/s }, "it needs consent");
    t.match(await roost(`${line} ${/--accept-loss \w+/.exec(err)?.[0]}`), "available on all");
  }
  t.match(await roost("recovery show"), /^(?=.*\bweb\b)(?=.*\bdb\b)/s, "the take-over has waited for the records");

  t.match((await host.roost("doctor", "--fix", "--yes")).out, "roost recovery finish");
  t.same(await list("volume"), [], "the doctor leaves the files alone");
  await roost("recovery finish --yes");
  t.same((await list<Vm__Output>("vm")).map(({ name, state }) => `${name} ${state}`).toSorted(), ["db stopped", "web stopped"]);
  t.same((await list<Volume__Output>("volume")).map(({ vm, pool }) => `${vm} ${pool}`).toSorted(), ["db local", "web nas"]);
  await roost("vm start web db --wait");
  t.same(await readDisks(), disks);
  t.match(await roost("recovery show"), "the pools agree with the state");
});
