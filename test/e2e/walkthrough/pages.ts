/**
 * Reads the steps of a page as its reader does. The tutorial and the first week keep to these conventions:
 * - A block runs on n1, unless the paragraph before it says otherwise in bold, such as **on n2 and n3** or **on every node**.
 * - "You should see `TEXT`" after a block names what it prints. So does "Repeat this until you see `TEXT`", for its last command.
 * - **Unplug NODE** and **power on NODE** are steps too.
 */
export interface Block {
  kind: "block";
  script: string;
  /** Such as `n2`, `nas` or `your workstation`. */
  machines: string[];
  expected: string[];
  repeats: boolean;
}

export type Step = Block | { kind: "unplug" | "power on"; node: string };

export const NODES = ["n1", "n2", "n3"];

const STEP = /^ *```\w*\n(?<script>.*?)^ *```$|\*\*(?<action>unplug|power on) (?<node>n\d)\*\*/gims;
/** Up to the end of the sentence, which may be inside its last code span. */
const EXPECTATION = /^(You should see|Repeat (?:this|the last command) until you see) (`[^`]+`(?: and `[^`]+`)*)/;

export function parseSteps(page: string): Step[] {
  return [...page.matchAll(STEP)].map(({ 0: text, index, groups }): Step => {
    const { script, action, node } = groups!;
    if (script === undefined) return { kind: action!.toLowerCase() as "unplug" | "power on", node: node! };
    const before = page.slice(0, index).trimEnd().split("\n\n").at(-1)!;
    const [, verb = "", spans = ""] = EXPECTATION.exec(page.slice(index + text.length).trimStart()) ?? [];
    const expected = [...spans.matchAll(/`([^`]+)`/g)].map(([, span]) => span!);
    return { kind: "block", script, machines: parseMachines(before), expected, repeats: verb.startsWith("Repeat") };
  });
}

function parseMachines(paragraph: string): string[] {
  const [, where = "n1"] = /\*\*on ([^*:]+):?\*\*/i.exec(paragraph) ?? [];
  return where === "every node" ? NODES : where.split(" and ");
}
