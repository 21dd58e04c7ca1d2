/** What a VM inherits from a template, and how a request overrides it. */
import t from "tap";
import type { DefinitionInput } from "../../../src/model/vm/definition-format.ts";
import { inheritDefinition } from "../../../src/model/vm/overrides.ts";
import { asReceived } from "../../support/api/received-definition.ts";

const own = (target: string) => ({ target, pool: "a", source: `a/${target}`, sizeBytes: 512, clone: true });
const BASE = asReceived({
  name: "base",
  cpus: 2,
  memoryMib: 64,
  disks: [{ target: "sda", device: "cdrom", pool: "a", source: "a/iso", clone: false }, own("vda"), own("vdb")],
  nics: [{ network: "lan", model: "e1000" }, { network: "dmz" }],
  labels: { app: "web", constructor: "kept" },
  context: { user: "ann", sshKeys: ["old"] },
  ha: { enabled: true },
});
const inherit = (overrides: DefinitionInput) => inheritDefinition(BASE, asReceived({ name: "new", ...overrides }));
const listDisks = (disks: NonNullable<DefinitionInput["disks"]>) =>
  inherit({ disks }).disks.map(({ target, pool, sizeBytes }) => `${target} ${pool} ${sizeBytes}`.trim());

t.test("fields that are set win, and maps are merged", async (t) => {
  t.same(inherit({}), { ...BASE, name: "new" });
  const changed = inherit({ cpus: 4, labels: { tier: "one" }, context: { sshKeys: ["new"] }, ha: { enabled: false } });
  t.match(changed, { cpus: 4, memoryMib: 64, context: { user: "ann", sshKeys: ["new"] }, ha: { enabled: false } });
  t.same(changed.labels, { app: "web", constructor: "kept", tier: "one" });
});

t.test("disks are matched by target or position", async (t) => {
  t.same(listDisks([{ pool: "b", sizeBytes: 1024 }]), ["sda a 0", "vda b 1024", "vdb b 512"]);
  t.same(listDisks([{ target: "vdb", pool: "b" }]), ["sda a 0", "vda a 512", "vdb b 512"]);
  t.same(listDisks([{}, {}, { pool: "b", sizeBytes: 1024 }]), ["sda a 0", "vda a 512", "vdb a 512", "b 1024"]);
});

t.test("a list of NICs replaces the inherited one if it names a network", async (t) => {
  const listNics = (overrides: DefinitionInput) =>
    inherit(overrides).nics.map(({ network, bridge, ip, model }) => [network, bridge, ip, model]);
  t.same(listNics({ nics: [{ ip: "10.0.0.5" }] }), [
    ["lan", "", "10.0.0.5", "e1000"],
    ["dmz", "", "", ""],
  ]);
  t.same(listNics({ nics: [{ bridge: "br0" }] }), [["", "br0", "", "e1000"]]);
  t.match(inherit({ noNics: true }), { noNics: true, nics: { length: 0 } });
});
