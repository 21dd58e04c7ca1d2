/** A command whose wait has ended early does not carry on as if it had succeeded. */
import t, { type Test } from "tap";
import { unavailable } from "../../../src/base/errors.ts";
import type { RpcClient } from "../../../src/base/rpc/client.ts";
import type { Session } from "../../../src/cli/client/session.ts";
import { EXIT } from "../../../src/cli/exit.ts";
import { type CliHost, cliHost } from "../../support/api/cli.ts";
import { fingerprint } from "../../../src/cluster/certificates/ca.ts";
import { waitUntilSpared } from "../../../src/cli/commands/node/restart-wait.ts";
import { buildResealCommand } from "../../../src/cluster/secrets/vault.ts";
import type { RollingReboot } from "../../../src/model/cluster/cluster.ts";

async function openHost(t: Test): Promise<CliHost> {
  const host = await cliHost(3);
  t.teardown(() => host.close());
  return host;
}

/** Each look at it finds that an hour has passed. */
function createRacingClock(): () => number {
  let nowMs = 0;
  return () => (nowMs += 3_600_000);
}

t.test("the end of a CA rotation cuts off no node that the user was not asked about", async (t) => {
  const host = await openHost(t);
  const { store, server } = host.cluster;
  const { state } = store;
  const holders = new Map([[server.nodeId, server.vault.own.publicKey]]);
  const seal = buildResealCommand(state, ({ text }) => text, holders, "test");
  await store.propose(seal, { actor: "leader", term: 1 });
  await host.run(["cluster", "rotate-ca"], { nowMs: createRacingClock() });
  const next = fingerprint(state.cluster!.nextCa!.certificate);
  for (const node of state.nodes.values()) {
    const cas = { trusted: [next], own: node.name === "n3" ? "old" : next };
    state.write({ table: "nodes", key: node.id, row: { ...node, info: { ...node.info!, cas } } });
  }
  const result = await host.run(["cluster", "rotate-ca", "--finish", "--yes"], { nowMs: createRacingClock() });
  t.match(result, { code: EXIT.timeout, err: /n3/ });
  t.ok(state.cluster!.formerCa, "the old CA is still trusted");
});

t.test("a shutdown that somebody cancels does not exit with 0, or a script would power off the host", async (t) => {
  const host = await openHost(t);
  const cancel = (): void => void host.run(["cluster", "start"]);
  t.match(await host.run(["cluster", "shutdown", "--yes"], { err: cancel }), { code: EXIT.goal, out: /was cancelled/ });
});

t.test("a shutdown is followed only until --timeout", async (t) => {
  const host = await openHost(t);
  const result = await host.run(["cluster", "shutdown", "--yes", "--timeout", "1m"], { nowMs: createRacingClock() });
  t.match(result, { code: EXIT.timeout, err: /before you power off/ });
});

t.test("an agent that was too busy to say what stopping it would cost is not stopped", async (t) => {
  const host = await openHost(t);
  const client = { call: () => Promise.reject(unavailable("agent-busy", "it did not respond")) } as Partial<RpcClient>;
  await t.rejects(waitUntilSpared({ io: host.io, client } as Session, []), /did not respond/);
});

t.test("a dry run is refused for a cost that waiting would not remove", async (t) => {
  const host = await openHost(t);
  const { state } = host.cluster.store;
  const nodeIds = [...state.nodes.values()].filter(({ name }) => name === "n2").map(({ id }) => id);
  const reboot = { state: "stopped", step: "reboot", nodeIds, position: 0 } as RollingReboot;
  state.write({ table: "cluster", key: "self", row: { ...state.cluster!, reboot } });
  for (const line of ["down", "upgrade /roost", "upgrade /roost --all"]) {
    const words = [...line.split(" "), "--dry-run"];
    t.match(await host.run(words), { code: EXIT.precondition, err: /cannot stop now: the rolling reboot/ }, line);
    t.match(await host.run([...words, "--accept", "procedure"]), { code: EXIT.ok }, line);
  }
});
