/** What every declared VM field gets from its declaration. */
import t from "tap";
import { validateSchema } from "../../../src/base/schema.ts";
import { type DefinitionInput, readDefinition, writeDefinition } from "../../../src/model/vm/definition-format.ts";
import { applySetOptions } from "../../../src/model/vm/definition-options.ts";
import { ALL_VM_FIELDS, listVmFields } from "../../../src/model/vm/fields.ts";
import { applyLiveFields, validateDefinition } from "../../../src/model/vm/validate.ts";
import { type VmDefinition, vmDefinitionSchema } from "../../../src/model/vm/vm.ts";
import { asReceived } from "../../support/api/received-definition.ts";
import { parse } from "yaml";

const MINIMAL = { name: "web", cpus: 2, memory: "512MiB" };
const EXAMPLES = Object.fromEntries(ALL_VM_FIELDS.map(({ key, example }) => [key, parse(example) as unknown]));

function store(input: DefinitionInput): VmDefinition {
  const result = validateDefinition(asReceived(input), { vmId: "5b1f6c9e-0000-4000-8000-000000000001", arch: "x86_64" });
  if (!result.ok) throw new Error(JSON.stringify(result.violations));
  return result.definition;
}

const bare = store(readDefinition(MINIMAL).input);
const full = store(readDefinition({ ...MINIMAL, ...EXAMPLES }).input);

t.test("a field is stored and exported only if it is set, and waits for a restart unless it is live", async (t) => {
  t.equal(validateSchema(vmDefinitionSchema, full), null);
  for (const { name, key, live } of ALL_VM_FIELDS) {
    t.notOk(name in bare, `${key} is not stored by default`);
    t.notOk(writeDefinition(asReceived(bare))[key], `${key} is not exported by default`);
    t.equal(writeDefinition(full)[key], EXAMPLES[key], `${key} is exported as it was written`);
    t.equal(applyLiveFields(bare, full)[name], live ? full[name] : undefined, `${key} of a running VM`);
  }
});

t.test("a flag sets its field, and `none` or an empty text unsets it", async (t) => {
  const fields = listVmFields("vm set");
  const examples = Object.fromEntries(fields.map(({ option, example }) => [option, example === "true" ? "on" : example]));
  const changed = store(applySetOptions(bare, examples));
  for (const { name, key, option } of fields) {
    t.equal(changed[name], full[name], `--${key}`);
    for (const word of ["none", ""]) t.notOk(name in store(applySetOptions(changed, { [option]: word })), `--${key} "${word}"`);
  }
});
