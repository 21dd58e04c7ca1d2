/** Domains as Debian 13's virt-install and libvirt write them (scripts/gen-domains.ts). */
import { readdirSync, readFileSync } from "node:fs";
import t from "tap";
import { readDescription } from "../../../src/model/import/description.ts";
import { LIBVIRT_RULES } from "../../../src/model/import/libvirt-rules.ts";
import { type ImportPlan, planImport } from "../../../src/model/import/plan.ts";
import { judge } from "../../../src/model/import/verdicts.ts";
import { parseXmlTree, type XmlNode } from "../../../src/model/import/xml-tree.ts";

const DIRECTORY = new URL("../../fixtures/domains/debian-13/", import.meta.url);
const load = (name: string): string => readFileSync(new URL(`${name}.xml`, DIRECTORY), "utf8");
const plan = (xml: string): ImportPlan =>
  planImport(readDescription(xml).vms[0]!, { available: { networks: ["default"], bridges: ["br0"] } });
const formatNotes = (notes: ImportPlan["kept"]): string => notes.map(({ subject, detail }) => `${subject}: ${detail}`).join("\n");

interface Expectation {
  definition?: object;
  changed?: (string | RegExp)[];
  /** The only blocker. */
  blocker?: string;
}

const toModels = (...models: string[]): object[] => models.map((model) => ({ model }));

const EXPECTED: Record<string, Expectation> = {
  "bios-q35": { definition: { machineType: "q35", disks: [{ bus: "virtio" }] }, changed: ["NIC 1 name in Linux: It was enp1s0"] },
  "bios-i440fx": {
    definition: { disks: [{ bus: "ide" }, { bus: "virtio" }, { bus: "sata" }], nics: toModels("e1000", "e1000", "virtio") },
    changed: ["NIC 2 model: rtl8139 becomes e1000", /NIC 1 name in Linux: It was ens3.* `slot` to 3/],
  },
  "nic-models": {
    definition: { disks: [{ bus: "virtio" }], nics: toModels("virtio", "virtio", "e1000e", "vmxnet3", "virtio") },
    changed: ["NIC 5 model: igb becomes virtio"],
  },
  "nic-user": { changed: ["NIC 1 network: User-mode networking becomes default", "NIC 2 network: User-mode"] },
  "scsi-virtio": { definition: { disks: [{ bus: "scsi" }] } },
  "scsi-lsi": { definition: { disks: [{ bus: "sata" }] }, changed: ["Moves from LSI Logic to SATA"] },
  "scsi-pvscsi": { definition: { disks: [{ bus: "pvscsi" }] } },
  "usb-disk": { blocker: "roost has no USB disks" },
  "uefi-default": { definition: { firmware: "uefi-secure", tpm: true } },
  "uefi-insecure": { definition: { firmware: "uefi" } },
  "uefi-no-keys": { definition: { firmware: "uefi", tpm: true }, changed: ["the TPM becomes a tpm-crb"] },
  "tpm-1.2": { blocker: "only TPM 2.0" },
  "windows-11-running": { definition: { os: "windows", firmware: "uefi-secure", tpm: true, clock: "local", nics: toModels("e1000e") } },
};
const NAMES = readdirSync(DIRECTORY).map((file) => file.replace(/\.xml$/, ""));

t.test("each domain is imported with its meaning, or refused with a reason", async (t) => {
  t.same(NAMES.toSorted(), Object.keys(EXPECTED).toSorted());
  for (const name of NAMES) {
    const { definition = {}, changed = [], blocker } = EXPECTED[name]!;
    const result = plan(load(name));
    t.equal(result.blockers.length, blocker === undefined ? 0 : 1, `${name}: ${formatNotes(result.blockers)}`);
    t.match(formatNotes(result.blockers), blocker ?? "", name);
    t.hasStrict(result.definition, definition, name);
    for (const note of changed) t.match(formatNotes(result.changed), note, name);
  }
});

t.test("what the XML leaves to libvirt is not called kept", async (t) => {
  const withoutModel = plan(load("bios-q35").replace("<model type='virtio'/>", ""));
  t.match(formatNotes(withoutModel.changed), "NIC 1 model: rtl8139 becomes");
  t.match(formatNotes(plan(load("scsi-lsi").replace(" model='lsilogic'", "")).changed), "names no SCSI controller");
  t.match(formatNotes(plan(load("bios-q35").replace("<source bridge='br0'/>", "")).blockers), "NIC 1: expected a type, and a <source>");
  t.notMatch(formatNotes(plan(load("nic-user")).kept), "network");
});

t.test("a Linux guest on i440fx keeps the name of its NIC", async (t) => {
  const metadata = /<metadata>[^]*<\/metadata>/.exec(load("bios-q35"))![0];
  const { definition, kept, changed } = plan(load("bios-i440fx").replace("<memory", `${metadata}<memory`));
  t.match(definition.nics?.[0], { slot: 3 });
  t.match(formatNotes(kept), "NIC 1 name in Linux: ens3");
  t.match(formatNotes(changed), "Chipset: i440fx becomes q35");
});

/** Whatever their values are, these name things on the old host, or in the process that ran the domain there. */
const MEANINGLESS = /^@id$|\/alias\/@name$|\/source\/@(?:index|portid)$|^devices\/(?:serial|console|channel)\/(?:@tty|source\/)/;
const UNKNOWN = "zz9";

interface Setting {
  path: string;
  /** Returns the element with an unknown value for this setting. */
  mutate: () => XmlNode;
}

function listSettings(node: XmlNode, prefix: string): Setting[] {
  const attributes = [...node.attributes.keys()].map((key) => ({
    path: `${prefix}@${key}`,
    mutate: () => ({ ...node, attributes: new Map([...node.attributes, [key, UNKNOWN]]) }),
  }));
  const text = { path: prefix.slice(0, -1), mutate: () => ({ ...node, text: UNKNOWN }) };
  const nested = node.children.flatMap((child, i) =>
    listSettings(child, `${prefix}${child.name}/`).map(({ path, mutate }) => ({
      path,
      mutate: () => ({ ...node, children: node.children.with(i, mutate()) }),
    })),
  );
  return [...attributes, ...(node.text === "" ? [] : [text]), ...nested];
}

function formatXml({ name, attributes, children, text }: XmlNode): string {
  const pairs = [...attributes].map(([key, value]) => ` ${key}="${value}"`);
  return `<${name}${pairs.join("")}>${text}${children.map(formatXml).join("")}</${name}>`;
}

t.test("a value that roost does not know is never taken for another one", async (t) => {
  const tried = new Set<string>();
  const swallowed: string[] = [];
  for (const name of NAMES) {
    const xml = load(name);
    for (const { path, mutate } of listSettings(parseXmlTree(xml)[0]!, "")) {
      // Any other verdict is reported.
      if (tried.has(path) || MEANINGLESS.test(path) || judge(LIBVIRT_RULES, path, UNKNOWN).verdict !== "accepted") continue;
      tried.add(path);
      const mutated = formatXml(mutate());
      const describe = (text: string): string => JSON.stringify([readDescription(text).vms[0]!.disks, plan(text)]);
      if (describe(mutated) === describe(xml)) swallowed.push(path);
    }
  }
  t.ok(tried.has("devices/interface/model/@type"));
  t.same(swallowed, []);
});
