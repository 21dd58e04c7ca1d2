/** Type-checks expressions, so that a mistake is rejected on input instead of leaving a VM pending. */
import { didYouMean } from "../../base/text/suggest.ts";
import { type Expression, type ExpressionError, parseExpression } from "./parse.ts";

export type ValueType = "number" | "text" | "truth";

/** Values of a node that do not change with placements. Both requirements and rank may use them. */
export const NODE_VALUES: Readonly<Record<string, ValueType>> = {
  name: "text",
  zone: "text",
  partition: "text",
  arch: "text",
  driver: "text",
  hypervisor: "text",
  cpuModel: "text",
  hardwareAccelerated: "truth",
  cpus: "number",
  sockets: "number",
  cores: "number",
  numaNodes: "number",
  memoryMib: "number",
  measuredFreeMemoryMib: "number",
  cpuUsedPercent: "number",
};

/** Values that change with placements. Only rank may use them, because requirements must not depend on which other VMs are on the node. */
export const LOAD_VALUES: Readonly<Record<string, ValueType>> = {
  usedMemoryMib: "number",
  freeMemoryMib: "number",
  usedCpus: "number",
  freeCpus: "number",
};

export type CheckResult = { ok: true; expression: Expression } | { ok: false; fault: ExpressionError };

/** Checks `requirements`, which must give true or false. */
export function checkRequirements(text: string): CheckResult {
  return checkExpression(text, "truth", NODE_VALUES, "requirements must be a condition, such as cpus >= 8");
}

/** Checks `rank`, which must give a number. The node with the highest one wins. */
export function checkRank(text: string): CheckResult {
  return checkExpression(text, "number", { ...NODE_VALUES, ...LOAD_VALUES }, "rank must be a number, such as freeMemoryMib");
}

/** Formats the error with its position: `"cpus >" at column 7: expected a value`. */
export function formatExpressionError(text: string, error: ExpressionError): string {
  return `${JSON.stringify(text)} at column ${error.at + 1}: ${error.message}`;
}

class TypeCheckError extends Error {
  readonly at: number;
  constructor(at: number, message: string) {
    super(message);
    this.at = at;
  }
}

function checkExpression(text: string, wanted: ValueType, names: Readonly<Record<string, ValueType>>, otherwise: string): CheckResult {
  const parsed = parseExpression(text);
  if (!parsed.ok) return parsed;
  try {
    const found = inferType(parsed.expression, names);
    if (found !== wanted && !(wanted === "number" && isDynamicValue(parsed.expression)))
      return { ok: false, fault: { at: 0, message: otherwise } };
    return parsed;
  } catch (problem) {
    if (problem instanceof TypeCheckError) return { ok: false, fault: { at: problem.at, message: problem.message } };
    throw problem;
  }
}

const TYPE_NAMES: Readonly<Record<ValueType, string>> = { truth: "condition", number: "number", text: "string" };

/** Labels and probe values are strings, but compare as numbers with a number if they parse as one. */
function inferType(expression: Expression, names: Readonly<Record<string, ValueType>>): ValueType {
  switch (expression.kind) {
    case "number":
    case "text":
    case "truth":
      return expression.kind;
    case "name": {
      if (isDynamicName(expression.name)) return "text";
      const type = Object.hasOwn(names, expression.name) ? names[expression.name] : undefined;
      if (type !== undefined) return type;
      const known = Object.hasOwn(LOAD_VALUES, expression.name)
        ? `${expression.name} changes with every placement, so it can only be used in rank`
        : `unknown name ${expression.name}${didYouMean(expression.name, Object.keys(names))}; valid names: ${Object.keys(names).join(", ")}, label.NAME and probe.NAME`;
      throw new TypeCheckError(expression.at, known);
    }
    case "not":
      expectType(expression.of, "truth", names, "! requires a condition");
      return "truth";
    case "minus":
      expectType(expression.of, "number", names, "- requires a number");
      return "number";
    case "and":
    case "or":
      expectType(expression.left, "truth", names, `${expression.kind} requires conditions`);
      expectType(expression.right, "truth", names, `${expression.kind} requires conditions`);
      return "truth";
    case "=":
    case "!=":
    case "<":
    case "<=":
    case ">":
    case ">=": {
      const left = inferType(expression.left, names);
      const right = inferType(expression.right, names);
      const label = isDynamicValue(expression.left) || isDynamicValue(expression.right);
      if (left !== right && !(label && left !== "truth" && right !== "truth")) {
        throw new TypeCheckError(expression.at, `${expression.kind} cannot compare a ${TYPE_NAMES[left]} with a ${TYPE_NAMES[right]}`);
      }
      if (left === "truth" && expression.kind !== "=" && expression.kind !== "!=")
        throw new TypeCheckError(expression.at, `${expression.kind} requires numbers or strings`);
      return "truth";
    }
    case "+":
    case "-":
    case "*":
    case "/":
      expectType(expression.left, "number", names, `${expression.kind} requires numbers`);
      expectType(expression.right, "number", names, `${expression.kind} requires numbers`);
      return "number";
  }
}

function expectType(expression: Expression, wanted: ValueType, names: Readonly<Record<string, ValueType>>, otherwise: string): void {
  const found = inferType(expression, names);
  if (found !== wanted && !(wanted === "number" && isDynamicValue(expression)))
    throw new TypeCheckError(expression.at, `${otherwise}, not a ${TYPE_NAMES[found]}`);
}

/** `label.rack` is a label, `probe.GPUS` a value that a probe printed. Null for the names in the lists above. */
export function parseDynamicName(name: string): { of: "label" | "probe"; key: string } | null {
  const match = /^(label|probe)\.(.+)$/.exec(name);
  return match === null ? null : { of: match[1] as "label" | "probe", key: match[2] ?? "" };
}

/** The names in a text that has been checked, with their positions. */
export function listIdentifiers(text: string): { name: string; at: number }[] {
  const parsed = parseExpression(text);
  const found: { name: string; at: number }[] = [];
  const visit = (expression: Expression): void => {
    if (expression.kind === "name") found.push({ name: expression.name, at: expression.at });
    if ("of" in expression) visit(expression.of);
    if ("left" in expression) {
      visit(expression.left);
      visit(expression.right);
    }
  };
  if (parsed.ok) visit(parsed.expression);
  return found;
}

function isDynamicName(name: string): boolean {
  return parseDynamicName(name) !== null;
}

function isDynamicValue(expression: Expression): boolean {
  return expression.kind === "name" && isDynamicName(expression.name);
}
