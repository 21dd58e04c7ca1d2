/** Plans that change a VM's disks, against the real API. */
import { Command } from "commander";
import t from "tap";
import { withSession } from "../../../src/cli/client/session.ts";
import { DryRuns } from "../../../src/compat/terraform/dry-run.ts";
import { apply, plan, read } from "../../../src/compat/terraform/lifecycle.ts";
import { planUnknown } from "../../../src/compat/terraform/state.ts";
import { conform } from "../../../src/compat/terraform/values.ts";
import { VM } from "../../../src/compat/terraform/vm.ts";
import type { Values } from "../../../src/model/resource-fields.ts";
import { cliHost, startFakeAgents } from "../../support/api/cli.ts";
import { createPool } from "../../support/cluster/commands.ts";

const host = await cliHost(1);
t.teardown(startFakeAgents(host.cluster));
t.teardown(() => host.close());
await host.cluster.store.propose(createPool({ id: "p", name: "default", path: "/pool", shared: true }), { actor: "test" });

const SYSTEM = { size: "8MiB" };
const DATA = { size: "16MiB" };
const configure = (disks: Values[]): Values => conform(VM.attributes, { name: "db", cpus: 1, memory: "64MiB", nics: [], disks });

t.test("plans", (t) =>
  withSession(host.io, new Command().setOptionValue("output", "table"), async (session) => {
    const config = configure([SYSTEM, DATA]);
    const created = await apply(session, { type: VM, prior: null, config, memo: null }, planUnknown(VM.attributes, config));
    async function planDisks(disks: Values[]): Promise<string> {
      const { state: prior, memo } = await read(session, VM, created.state!, created.memo);
      return JSON.stringify(
        (await plan(session, new DryRuns(), { type: VM, prior, config: configure(disks), memo }, undefined)).diagnostics,
      );
    }
    await t.rejects(planDisks([DATA, SYSTEM]), /would boot from vdb instead of vda/);
    await t.rejects(planDisks([{ ...SYSTEM, target: "vdc" }, DATA]), /would boot from vdc/, "before the apply has detached vda");
    t.match(await planDisks([SYSTEM]), /unmount vdb/);

    for (const line of ["vm set db --remove-disk vdb --yes", "volume create other --size 32MiB --wait", "vm set db --attach-volume other"])
      t.has(await host.run(line.split(" ")), { code: 0 });
    await t.rejects(planDisks([SYSTEM, DATA]), /attached by other means/, "another volume has taken the place of a disk");
  }),
);
