/** Changes that others make between a plan and its apply, against the real API. */
import { Command } from "commander";
import t from "tap";
import { withSession } from "../../../src/cli/client/session.ts";
import { DryRuns } from "../../../src/compat/terraform/dry-run.ts";
import { apply, plan, read } from "../../../src/compat/terraform/lifecycle.ts";
import { TYPES } from "../../../src/compat/terraform/provider.ts";
import { planUnknown } from "../../../src/compat/terraform/state.ts";
import { conform } from "../../../src/compat/terraform/values.ts";
import { VM } from "../../../src/compat/terraform/vm.ts";
import { cliHost, startFakeAgents } from "../../support/api/cli.ts";
import { createPool } from "../../support/cluster/commands.ts";

const host = await cliHost(1);
t.teardown(startFakeAgents(host.cluster));
t.teardown(() => host.close());
await host.cluster.store.propose(createPool({ id: "p", name: "default", path: "/pool", shared: true }), { actor: "test" });

const options = new Command().setOptionValue("output", "table");

t.test("an update does not undo what its plan has not seen", (t) =>
  withSession(host.io, options, async (session) => {
    const config = conform(VM.attributes, { name: "db", cpus: 1, memory: "64MiB", nics: [], disks: [{ size: "8MiB" }] });
    const { state: prior, memo } = await apply(session, { type: VM, prior: null, config, memo: null }, planUnknown(VM.attributes, config));
    t.has(await host.run("vm set db --add-disk 8MiB --label backup=daily".split(" ")), { code: 0 });
    await t.rejects(apply(session, { type: VM, prior, config, memo }, prior), /would undo that change to (?=.*disks)(?=.*labels)/);
    const fresh = await read(session, VM, prior!, memo);
    await t.resolves(apply(session, { type: VM, prior: fresh.state, config, memo: fresh.memo }, prior), "a new plan may");
  }),
);

for (const kind of ["vdc", "firewall"])
  t.test(`a ${kind} that has taken the name of a deleted one is left alone`, (t) =>
    withSession(host.io, options, async (session) => {
      const type = TYPES.get(`roost_${kind}`)!;
      const config = conform(type.attributes, { name: "shop", ...(kind === "firewall" && { vms: ["shop"] }) });
      const create = () => apply(session, { type, prior: null, config, memo: null }, planUnknown(type.attributes, config));
      const { state: deleted, memo } = await create();
      t.has(await host.run([kind, "delete", "shop", "--yes"]), { code: 0 });
      const { state } = await create();
      t.equal((await read(session, type, deleted!, memo)).state, null);
      await t.rejects(apply(session, { type, prior: deleted, config, memo }, deleted), /deleted since the plan/);
      await apply(session, { type, prior: deleted, config: null, memo }, null);
      await t.resolves(type.read(session, "shop"));
      t.has(
        (await read(session, type, { ...state, uid: null }, memo)).state,
        { id: "shop", uid: state!["uid"] },
        "a state of 0.1.0 gains it",
      );
      await apply(session, { type, prior: state, config: null, memo }, null);
      await t.rejects(type.read(session, "shop"), /not found/);
    }),
  );

t.test("a replaced VM stays in the firewall that names it", (t) =>
  withSession(host.io, options, async (session) => {
    const config = conform(VM.attributes, { name: "web", cpus: 1, memory: "64MiB", nics: [], disks: [{ size: "8MiB" }] });
    const create = () => apply(session, { type: VM, prior: null, config, memo: null }, planUnknown(VM.attributes, config));
    const listNames = (): string[] | undefined => host.cluster.store.state.firewalls.get("web")?.vms;
    const { state: prior, memo } = await create();
    t.has(await host.run("firewall create web --vms web".split(" ")), { code: 0 });
    await apply(session, { type: VM, prior, config: null, memo }, null);
    t.same(listNames(), []);
    await create();
    t.same(listNames(), ["web"]);
  }),
);

t.test("a new name renames a network in place", (t) =>
  withSession(host.io, options, async (session) => {
    const type = TYPES.get("roost_network")!;
    const before = conform(type.attributes, { name: "lan", subnet: "10.9.0.0/24" });
    const config = { ...before, name: "office" };
    const { state: prior, memo } = await apply(
      session,
      { type, prior: null, config: before, memo: null },
      planUnknown(type.attributes, before),
    );
    const change = { type, prior, config, memo };
    const planned = await plan(session, new DryRuns(), change, undefined);
    t.equal(planned.replacements, undefined);
    t.has((await apply(session, change, planned.state)).state, { id: "office", name: "office", uid: prior!["uid"] });
  }),
);
