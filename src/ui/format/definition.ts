/** VM definitions as YAML, using the same code as `roost vm export` and `roost apply`. Separate, to keep it out of the initial download. */
import { stringify } from "yaml";
import { type DefinitionInput, readDefinition, writeDefinition } from "../../model/vm/definition-format.ts";
export { EXPORT_NOTE, exportDefinition } from "../../model/vm/definition-format.ts";
export { describeChanges, desiredDefinition } from "../../model/vm/definition-diff.ts";
import { RoostError, type Violation } from "../../base/errors.ts";
import { readYaml } from "../../base/text/yaml.ts";

export function definitionYaml(definition: DefinitionInput): string {
  return toYaml(writeDefinition(definition));
}

export function toYaml(plain: Record<string, unknown>): string {
  return stringify(plain, { lineWidth: 0, aliasDuplicateObjects: false });
}

/** Parses the YAML and returns its syntax errors. The API validates the values. */
export function parseDefinitionYaml(text: string): { input: DefinitionInput; violations: Violation[] } {
  try {
    return readDefinition(readYaml("line", text, ""));
  } catch (error) {
    if (error instanceof RoostError && error.fault.kind === "invalid") return { input: {}, violations: error.fault.violations };
    throw error;
  }
}
