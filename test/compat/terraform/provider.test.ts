/** What can be checked without OpenTofu: the schemas, and which disk keeps which data. */
import t from "tap";
import { TYPES } from "../../../src/compat/terraform/provider.ts";
import type { Applied } from "../../../src/compat/terraform/resource-type.ts";
import type { Attributes } from "../../../src/compat/terraform/schema.ts";
import { listImmutableChanges } from "../../../src/compat/terraform/state.ts";
import { conform, UNKNOWN } from "../../../src/compat/terraform/values.ts";
import { buildDefinition, hasNewOrigin, listObjects } from "../../../src/compat/terraform/vm-update.ts";
import { VM } from "../../../src/compat/terraform/vm.ts";
import type { Values } from "../../../src/model/resource-fields.ts";
import { listDefinitionKeys } from "../../../src/model/vm/definition-format.ts";

const RESERVED = ["connection", "count", "depends_on", "for_each", "lifecycle", "provider", "provisioner"];

function listPaths(attributes: Attributes, isWanted: (attribute: Attributes[string]) => boolean = () => true): string[] {
  return Object.entries(attributes).flatMap(([name, attribute]) => [
    ...(isWanted(attribute) ? [name] : []),
    ...(typeof attribute.type === "string" ? [] : listPaths(attribute.type, isWanted).map((path) => `${name}.${path}`)),
  ]);
}

const vm = (values: Values): Values => conform(VM.attributes, values);

/** A VM whose disks were created from this configuration. */
function applyDisks(disks: Values[]): Applied {
  const created = disks.map((disk, i) => ({ volume_id: `v${i}`, pool: "p", ...disk, target: `vd${"abc"[i]}` }));
  return { config: vm({ disks }), remote: vm({ disks: created }) };
}

void t.test("schemas", async (t) => {
  const paths = listPaths(VM.attributes);
  const keys = listDefinitionKeys().map(({ key }) => key.replaceAll("[]", "").replaceAll("-", "_"));
  t.same(
    keys.filter((key) => !paths.includes(key)),
    [],
    "every key of a VM definition is an attribute",
  );
  const list = (isWanted: Parameters<typeof listPaths>[1]): string[] =>
    [...TYPES].flatMap(([name, { attributes }]) => listPaths(attributes, isWanted).map((path) => `${name}.${path}`));
  t.same(
    list(() => true).filter((path) => !/^[a-z0-9_.]+$/.test(path) || RESERVED.includes(path.split(".")[1]!)),
    [],
    "Terraform accepts every name",
  );
  t.same(
    list(({ sensitive }) => !sensitive).filter((path) => /(?:password|secrets?|secret_access_key|\.key|user_data|\.config)$/.test(path)),
    [],
    "secrets are sensitive",
  );
  t.same(
    list(({ isShownOnce }) => isShownOnce === true),
    ["roost_vpn_peer.config", "roost_backup_store.key"],
  );
});

void t.test("each disk keeps its data", async (t) => {
  const small = { size: "1GiB" };
  const medium = { size: "2GiB" };
  const large = { size: "3GiB" };
  const update = (before: Values[], after: Values[]): string => {
    const applied = applyDisks(before);
    const disks = listObjects(buildDefinition(vm({ disks: after }), applied.remote, applied), "disks");
    return disks.map(({ target, volume_id: volume }) => `${String(target)}=${String(volume)}`).join(" ");
  };
  t.equal(update([small, medium, large], [medium, large]), "vdb=v1 vdc=v2", "the first is removed");
  t.equal(update([small, medium], [large, medium]), "vda=v0 vdb=v1", "the first grows");
  t.equal(update([small, small], [medium, large]), "vda=v0 vdb=v1", "both grow");
  t.equal(update([small, small], [large, small, small]), "null=null vda=v0 vdb=v1", "equal disks keep their order");
  const ambiguous = {
    "one of two equal disks is removed": [
      [small, medium, medium],
      [small, medium],
    ],
    "one of two equal disks grows, or is replaced": [
      [medium, medium],
      [medium, large],
    ],
    "one is removed and one added, or both grow": [
      [small, medium],
      [medium, large],
    ],
    "the first is removed and one added, or the first grows": [
      [small, medium],
      [medium, medium],
    ],
    "one grows, and one is added before or after it": [[small], [medium, large]],
  };
  for (const [name, [before, after]] of Object.entries(ambiguous))
    t.throws(() => update(before!, after!), { message: /target: is required/, hint: /add `target = "NAME"` to each disk/ }, name);
  t.equal(update([small, medium, medium], [small, { ...medium, target: "vdc" }]), "vda=v0 vdc=v2");
  t.equal(
    update(
      [small, medium],
      [
        { ...medium, target: "vdb" },
        { ...large, target: "vdc" },
      ],
    ),
    "vdb=v1 vdc=null",
  );
  t.equal(update([small, medium], [large, small, medium]), "null=null vda=v0 vdb=v1", "one is inserted");
  t.equal(update([small, medium], [medium, small]), "vdb=v1 vda=v0", "two change places");
  t.equal(update([{ image: "os" }], [{ image: "os", ...medium }, large]), "vda=v0 null=null", "one grows, and one is added");
  t.equal(update([small, { volume_id: "a" }], [small, { volume_id: "b" }]), "vda=v0 vdc=b", "another volume gets another target");
  t.equal(update([small, { volume_id: "a" }], [small, medium]), "vda=v0 vdc=null", "a new disk does not take over a volume");
  t.equal(update([{ ...small, target: "vda", volume_id: "v0" }], [small]), "vda=v0", "a generated configuration is tidied");
  t.throws(
    () => update([small, medium], [large]),
    /disks\[0\]\.target: is required, because this could be a new disk or vda \(1GiB\) or vdb \(2GiB\)/,
  );
  t.equal(update([small, medium], [{ ...large, target: "vdb" }]), "vdb=v1");

  const applied = applyDisks([{ ...small, pool: "p" }]);
  const moved = vm({ disks: [{ target: "vda", volume_id: "replica", pool: "q", size: "9GiB" }] });
  t.match(buildDefinition(applied.config, moved, applied), { disks: [{ volume_id: "replica", pool: "q", size: "9GiB" }] });
  t.match(
    buildDefinition(vm({}), moved, null),
    { disks: [{ volume_id: "replica" }] },
    "an imported VM keeps disks that are not configured",
  );
});

void t.test("a NIC keeps its addresses when an earlier one is removed", async (t) => {
  const current = vm({ nics: ["a", "b"].map((network) => ({ network, ip: `ip-${network}`, mac: `mac-${network}` })) });
  t.match(buildDefinition(vm({ nics: [{ network: "b" }] }), current, null), { nics: [{ ip: "ip-b", mac: "mac-b" }] });
});

void t.test("NICs in the same network are told apart by their configuration, or not at all", async (t) => {
  const update = (before: Values[], after: Values[]): unknown[] => {
    const remote = vm({ nics: before.map((nic, i) => ({ ...nic, ip: `ip${i}`, mac: `mac${i}` })) });
    const definition = buildDefinition(vm({ nics: after }), remote, { config: vm({ nics: before }), remote });
    return listObjects(definition, "nics").map(({ mac }) => mac);
  };
  const plain = { network: "a" };
  const e1000 = { network: "a", model: "e1000" };
  const other = { network: "a", model: "rtl8139" };
  t.same(update([plain, e1000], [e1000]), ["mac1"]);
  t.same(update([plain, e1000], [e1000, plain]), ["mac1", "mac0"]);
  t.same(update([plain, e1000], [plain, other]), ["mac0", "mac1"]);
  t.same(update([plain], [plain, plain]), ["mac0", null]);
  t.same(update([plain, plain], [{ ...plain, mac: "mac1" }]), ["mac1"]);
  t.throws(() => update([plain, plain], [plain]), /nics\[0\]\.mac: is required, because this could be mac0 with ip0 or mac1 with ip1/);
  t.throws(() => update([plain, e1000], [other]), /nics\[0\]\.mac: is required/);
});

void t.test("replacements", async (t) => {
  const applied = applyDisks([{ image: "one" }]);
  t.ok(hasNewOrigin(vm({ disks: [{ image: "two" }] }), applied));
  t.notOk(hasNewOrigin(vm({ disks: [{ image: "one", size: "9GiB" }, { image: "two" }] }), applied));
  const images = [{ image: "one" }, { image: "two" }];
  t.notOk(hasNewOrigin(vm({ disks: images.toReversed() }), applyDisks(images)), "another order");
  t.notOk(hasNewOrigin(vm({ disks: [{ image: "two" }] }), applyDisks([{ image: "one", volume_id: null }])), "another CD");

  const { attributes } = TYPES.get("roost_volume")!;
  const qcow2 = conform(attributes, { format: "qcow2" });
  t.same(listImmutableChanges(attributes, qcow2, conform(attributes, { format: "raw" }), { config: qcow2, remote: qcow2 }), [], "moved");
  const first = conform(attributes, { node: "n1" });
  const second = conform(attributes, { node: "n2" });
  const created = { config: first, remote: first };
  t.same(listImmutableChanges(attributes, second, first, created), ["node"]);
  t.same(listImmutableChanges(attributes, first, second, created), [], "the volume has migrated with its VM");
  t.same(listImmutableChanges(attributes, first, second, null), [], "also after an import");
  t.same(listImmutableChanges(attributes, { ...first, node: UNKNOWN }, first, created), ["node"]);
  t.same(listImmutableChanges(VM.attributes, vm({ template: "gold" }), vm({}), null), [], "an import does not know the template");
});
