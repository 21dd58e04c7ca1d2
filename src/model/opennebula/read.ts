/** Converts template text to a document of a manifest. Pure. */
import { convertNetwork, isNetworkTemplate } from "./network.ts";
import { NETWORK_RULES, OVERRIDE_RULES, VM_RULES } from "./rules.ts";
import { Section } from "./section.ts";
import { parseTemplate, type Position } from "./syntax.ts";
import { convertVm, type VmOptions } from "./vm.ts";

export type TemplateKind = "vm" | "network";

export interface TemplateDocument {
  kind: TemplateKind;
  fields: Record<string, unknown>;
  /** About the attributes that have no effect. */
  warnings: string[];
  locate: (field: string) => Position;
}

/** Throws `invalid` with the line and column of each error. Without a `kind`, the attributes decide. */
export function readTemplate(name: string, text: string, options: VmOptions & { kind?: TemplateKind | undefined }): TemplateDocument {
  const template = new Section(parseTemplate(name, text));
  const kind = options.kind ?? (isNetworkTemplate(template) ? "network" : "vm");
  const fields = kind === "vm" ? convertVm(template, options) : convertNetwork(template);
  const vmRules = options.isOverride === true ? OVERRIDE_RULES : VM_RULES;
  const warnings = template.finish(name, kind === "vm" ? vmRules : NETWORK_RULES);
  return { kind, fields, warnings, locate: (field) => template.locate(field) };
}
