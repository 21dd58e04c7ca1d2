/** `roost up` beside an agent that runs, right after `roost down`, and what is left on the host when all is stopped. */
// @area install
import { mkdir, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { once } from "node:events";
import { createServer } from "node:net";
import t from "tap";
import { Hosts } from "../../support/real/loopback-hosts.ts";

async function processesOf(data: string): Promise<string[]> {
  const pids = (await readdir("/proc")).filter((name) => /^\d+$/.test(name));
  const lines = await Promise.all(pids.map((pid) => readFile(`/proc/${pid}/cmdline`, "utf8").catch(() => "")));
  return lines
    .map((line) => line.split("\0"))
    .flatMap((words) => (words.includes(data) ? [words.includes("keeper") ? "keeper" : "agent"] : []));
}

t.setTimeout(600_000);
t.test("an agent that detached itself", async (t) => {
  const hosts = await Hosts.create();
  const host = await hosts.add("n1");
  t.teardown(async () => {
    await host.roost("down", "--no-park");
    await hosts.close();
  });
  const start = ["up", ...host.place, "--driver", "simulated", "--guardian", "none"];
  await mkdir(`${host.data}/checkpoints`, { recursive: true });
  await writeFile(`${host.data}/checkpoints/thesis`, "");
  t.match(await host.roost(...start), { code: 4, err: /would delete .*checkpoints, which it has not created/ });
  await rm(`${host.data}/checkpoints/thesis`);
  await host.must(...start);
  t.same((await processesOf(host.data)).toSorted(), ["agent", "keeper"]);
  t.match(await host.must(...start), /Nothing to do: the agent on node n1 \(process \d+\) is already running/);
  t.match(await host.roost(...start, "--memory", "8GiB"), {
    code: 2,
    err: /--memory 8GiB: only takes effect when the agent starts/,
  });

  await host.must("down", "--data", host.data);
  t.notOk((await processesOf(host.data)).includes("agent"), "`roost down` returns once the agent has exited");
  t.match(await host.must(...start), /Node n1 is up/);
  await host.must("down", "--all");
  await host.until("ended", async () => (await processesOf(host.data)).length === 0);
  t.pass("nothing to keep: the keeper has ended, too");

  const again = await host.roost("down");
  t.match(again, { code: 5, err: /cannot connect/ });
  t.notMatch(again.err, /--no-park/, "which asks the same agent, and there is none");

  const other = createServer().listen(Number(host.api.split(":")[1]), "127.0.0.1");
  await once(other, "listening");
  t.match(await host.roost(...start), { code: 5, err: /cannot listen on/ });
  await host.until("ended", async () => (await processesOf(host.data)).length === 0);
  t.pass("a start that fails leaves no keeper behind");
  other.close();
});

t.test("roost up on a host that was to join", async (t) => {
  const hosts = await Hosts.create();
  const first = await hosts.add("n1");
  const second = await hosts.add("n2");
  t.teardown(async () => {
    await second.roost("down", "--no-park");
    await hosts.close();
  });
  const flags = [...second.place, "--driver", "simulated", "--guardian", "none"];
  await first.up();
  await second.must("up", ...flags);
  const join = ["join", ...(await second.tokenFlags((await first.must("token", "create")).trim())), ...flags];
  t.match(await second.roost(...join), { code: 4, err: /the token is for a different cluster\n.*roost join --abandon/ });

  await second.must("vm", "create", "web", "--disk", "1MiB", "--cpus", "1", "--memory", "128MiB", "--wait");
  t.match(await second.roost(...join, "--abandon"), { code: 4, err: /has VMs: web/ });
  await second.must("vm", "delete", "web", "--yes", "--wait");
  t.match(await second.roost(...join, "--abandon"), { code: 4, err: /has disks or images/ }, "the trash may have somebody's only copy");
  await second.must("trash", "empty", "--yes", "--wait");
  await second.must("user", "create", "ann", "--role", "admin");
  await second.must("vdc", "create", "shop");
  await second.must("settings", "set", "ha.maxFailures", "7");
  await second.must("down");
  const { err } = await second.roost(...join, "--abandon");
  for (const line of [/users.*: ann\n/, /vdcs: .*shop/, /pools: default\n/, /settings: ha.maxFailures\n/, /--yes/]) t.match(err, line);
  t.match(await second.must("user", "list"), /ann/, "nothing is deleted without a confirmation");
  await second.must("down");
  t.match(await second.must(...join, "--abandon", "--yes"), "Node n2 has joined and is ready");
  t.match(
    await first.must("vm", "create", "db", "--disk", "1MiB", "--cpus", "1", "--memory", "128MiB", "--node", "n2", "--wait"),
    /running/,
    "its pool is of the new cluster",
  );
});
