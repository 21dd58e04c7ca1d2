/**
 * Substitutes OpenNebula's variables: `$KEY`, `$SECTION[KEY]` and `$SECTION[KEY, OTHER="value"]`. Pure.
 *
 * A value comes from the template itself, from its caller, or from the VM that it becomes. Nothing is read from the cluster or a host, so a template
 * cannot learn anything that its author does not know. As in OpenNebula, names ignore case, and a value is not searched for further variables.
 */
import { formatNicPlaceholder, VM_NUMBER_PLACEHOLDER } from "../vm/placeholders.ts";
import { toBase64 } from "../vm/user-data.ts";
import { ALREADY_SUBSTITUTED } from "./rules.ts";
import type { Section } from "./section.ts";

/** What OpenNebula defines for every VM. */
export interface Predefined {
  name: string;
  user: string | undefined;
  vdc: string;
  userKeys: readonly string[];
  /** A stored template may have defined further variables. */
  isOverride: boolean;
}

/** These bound the work for a whole template, and the size of the result. */
const MAX_REFERENCES = 1_000;
const MAX_SUBSTITUTED_LENGTH = 2 ** 20;
const MAX_LISTED = 10;
const NO_KEYS = " and adds no key, because you have none in ~/.ssh";

/** An escaped dollar sign, and a password hash such as `$6$salt$hash`. */
const LITERAL = String.raw`\\\$|\$(?:\d\w?|g?y)\$[\w./$=,-]+`;
const BRACED = String.raw`\$\{(?<braced>[A-Za-z_]\w*)(?<end>\})?`;
const FILTER = String.raw`, *(?<filterKey>\w+) *= *(?:"(?<quoted>[^"]{0,256})"|(?<word>\w+)) *`;
const PLAIN = String.raw`\$(?<name>[A-Za-z_]\w*)(?:\[ *(?<key>\w+) *(?:${FILTER})?\])?`;
const REFERENCE = new RegExp(`${LITERAL}|${BRACED}|${PLAIN}`, "g");

type Reference = Partial<Record<"braced" | "end" | "name" | "key" | "filterKey" | "quoted" | "word", string>>;

/** OpenNebula gives these a value even if the template does not have them. */
const WITHOUT_EQUIVALENT: ReadonlySet<string> = new Set(["UID", "GID", "UNAME", "TEMPLATE", "TEMPLATE_ID"]);
const OBJECTS: ReadonlySet<string> = new Set(["USER", "NETWORK", "IMAGE", "FILE", "NIC", "DISK"]);

/** A value, or the reason why a variable that has a meaning cannot get one. Undefined: nothing defines the variable. */
type Lookup = { value: string } | { refusal: string } | undefined;

/** The attribute whose value is being expanded. */
interface Site {
  section: Section;
  keys: string;
  /** It was reached through a variable, so it cannot refer to other attributes of CONTEXT in turn. */
  isNested: boolean;
}

export class Variables {
  readonly #template: Section;
  readonly #context: Section | undefined;
  readonly #predefined: Predefined;
  #references = 0;
  #substitutedLength = 0;

  constructor(template: Section, context: Section | undefined, predefined: Predefined) {
    this.#template = template;
    this.#context = context;
    this.#predefined = predefined;
  }

  /** What `$NAME` stands for. */
  get vmName(): string {
    return this.#predefined.name;
  }

  /** Like `section.text`, with the variables substituted. Warnings and errors go to the section. */
  read(section: Section, keys: string, field?: string): string | undefined {
    const text = section.text(keys, field);
    return (text && this.#expand(text, { section, keys, isNested: false })) || undefined;
  }

  /** The value that the guest's context.sh would have for this key. */
  findInContext(key: string): string | undefined {
    const text = this.#context?.use(key);
    return text === undefined ? undefined : this.#expand(text, { section: this.#context!, keys: key, isNested: true });
  }

  get #isExhausted(): boolean {
    return this.#references > MAX_REFERENCES || this.#substitutedLength > MAX_SUBSTITUTED_LENGTH;
  }

  #expand(text: string, site: Site): string {
    const { section, keys } = site;
    const left = new Set<string>();
    const result = text.replaceAll(REFERENCE, (written, ...rest: unknown[]) => {
      const reference = rest.at(-1) as Reference;
      const name = reference.name ?? reference.braced;
      if (name === undefined || this.#isExhausted) return written;
      const found = this.#lookUp(reference, written, site);
      if (found === undefined) left.add(`$${name}`);
      else if ("refusal" in found) section.refuse(keys, found.refusal);
      else if (found.value === "") section.warn(keys, `${written} is empty${/^\$USER\[/i.test(written) ? NO_KEYS : ""}`);
      const value = found !== undefined && "value" in found ? found.value : written;
      if (found !== undefined) this.#charge(value, site);
      return value;
    });
    if (left.size > 0 && this.#predefined.isOverride)
      section.refuse(keys, `cannot substitute ${formatNames([...left])}: ${ALREADY_SUBSTITUTED}`);
    else if (left.size > 0)
      section.warn(keys, `leaving ${formatNames([...left])} unchanged, because the template defines no such variable`);
    return result;
  }

  #charge(value: string, { section, keys }: Site): void {
    if (this.#isExhausted) return;
    this.#references++;
    this.#substitutedLength += value.length;
    if (this.#isExhausted) section.refuse(keys, `expected at most ${MAX_REFERENCES} variables, whose values add up to at most 1 MiB`);
  }

  #lookUp(reference: Reference, written: string, site: Site): Lookup {
    const { name, key, braced, end } = reference;
    if (name?.toUpperCase() === "CONTEXT" && key !== undefined)
      return this.#lookUpSibling(key.toUpperCase(), site) ?? refuseUnknownValue(written);
    if (name !== undefined && key !== undefined) return this.#lookUpInSection(name.toUpperCase(), key.toUpperCase(), reference, written);
    if (name !== undefined) return this.#lookUpSingle(name.toUpperCase(), site);
    // Braces are a shell's syntax, in which case matters. The shell would have no value for the template's variable.
    const found = this.#lookUpSingle(braced!, site);
    if (found === undefined || end !== undefined) return found;
    return { refusal: `cannot substitute ${written}…}; write $${braced}, without a modifier` };
  }

  #lookUpSingle(name: string, site: Site): Lookup {
    const { name: vmName, user, vdc } = this.#predefined;
    if (name === "NAME") return { value: vmName };
    if (name === "VMID") return { value: VM_NUMBER_PLACEHOLDER };
    if (name === "GNAME") return { value: vdc };
    if (name === "UNAME" && user !== undefined) return { value: user };
    const own = this.#template.use(name);
    if (own) return { value: own };
    const input = this.#template.peekSections("USER_INPUTS")[0]?.get(name);
    if (input !== undefined) return readUserInput(name, input);
    if (own !== undefined) return { value: "" };
    if (WITHOUT_EQUIVALENT.has(name)) return refuseUnknownValue(`$${name}`);
    return this.#lookUpSibling(name, site);
  }

  #lookUpSibling(key: string, { keys, isNested }: Site): Lookup {
    const value = isNested || keys.split("|").includes(key) ? undefined : this.findInContext(key);
    return value === undefined ? undefined : { value };
  }

  #lookUpInSection(name: string, key: string, { filterKey, quoted, word }: Reference, written: string): Lookup {
    if (name === "USER" && /^SSH_(?:PUBLIC_)?KEY$/.test(key)) return { value: this.#predefined.userKeys.join("\n") };
    const sections = this.#template.peekSections(name);
    if (sections.length === 0 && !OBJECTS.has(name)) return undefined;
    const filter = filterKey?.toUpperCase();
    // OpenNebula numbers the NICs and disks from 0.
    const getValue = (i: number, wanted: string): string | undefined =>
      sections[i]?.get(wanted) || (wanted === `${name}_ID` ? String(i) : undefined);
    const index = sections.findIndex((_, i) => filter === undefined || getValue(i, filter) === (quoted ?? word));
    if (index < 0) return refuseUnknownValue(written);
    const value = getValue(index, key);
    if (value !== undefined) return { value };
    const isOnNetwork = getValue(index, "NETWORK") !== undefined || getValue(index, "NETWORK_ID") !== undefined;
    if (name === "NIC" && (key === "MAC" || (key === "IP" && isOnNetwork))) return { value: formatNicPlaceholder(index, key) };
    return refuseUnknownValue(written);
  }
}

export function formatNames(names: readonly string[]): string {
  const shown = names.slice(0, MAX_LISTED).map((name) => name.slice(0, 65));
  return shown.join(", ") + (names.length > MAX_LISTED ? " and others" : "");
}

function refuseUnknownValue(written: string): Lookup {
  return { refusal: `roost has no value for ${written.slice(0, 120)}; replace it with the value itself` };
}

/** @param declaration `M|TYPE|DESCRIPTION|OPTIONS|DEFAULT`, with `O` for an optional input */
function readUserInput(name: string, declaration: string): Lookup {
  const [kind = "", type, , , initial = ""] = declaration.split("|");
  // OpenNebula's clients encode such a value before they send it.
  const value = type === "text64" ? toBase64(new TextEncoder().encode(initial)) : initial;
  if (value !== "" || kind.trim().toUpperCase() === "O") return { value };
  return { refusal: `$${name} is a mandatory user input; add ${name} = "…" to the template` };
}
