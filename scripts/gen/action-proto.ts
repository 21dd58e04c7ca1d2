/**
 * Adds to a .proto file whatever it lacks of the declared actions (src/model/action.ts): a method, its messages, or a field of its request.
 * Nothing that is there is changed, so field numbers stay the same, and comments can be improved by hand.
 */
import { capitalize } from "../../src/base/text/words.ts";
import type { ActionKind } from "../../src/model/action.ts";
import type { NamedAction } from "../../src/model/actions.ts";
import { snakeCase } from "./resource-proto.ts";

type Declared = Pick<NamedAction<ActionKind>, "kind" | "method" | "description" | "inputs">;

/** What the API returns for an action on each kind. */
const RESPONSES: Readonly<Record<ActionKind, string>> = {
  image: "  repeated string task_ids = 1;\n",
  node: "  Node node = 1;\n",
  service: "  Service service = 1;\n  string task = 2;\n",
  template: "  repeated string task_ids = 1;\n",
  vm: "  Vm vm = 1;\n  string task = 2;\n",
  volume: "  Volume volume = 1;\n  string task_id = 2;\n",
};

const TYPES = { text: "string", boolean: "bool", bytes: "int64" };

/** Returns the file unchanged unless it has the service of the action's kind. */
export function addAction(file: string, { kind, method, description, inputs }: Declared): string {
  const service = `service ${capitalize(kind)}Service`;
  if (findBlock(file, service) === undefined) return file;
  const request = `message ${method}Request`;
  let text = file;
  if (findBlock(text, request) === undefined) {
    text = extendBlock(text, service, `  // ${description}\n  rpc ${method}(${method}Request) returns (${method}Response);\n`);
    text += `\n${request} {\n  string ${kind} = 1;\n  string request_id = 2;\n}\n\nmessage ${method}Response {\n${RESPONSES[kind]}}\n`;
  }
  for (const { name, type, help, required, isArgument } of inputs) {
    const message = findBlock(text, request) ?? "";
    if (message.includes(` ${snakeCase(name)} = `)) continue;
    const number = Math.max(...[...message.matchAll(/(\d+);$/gm)].map(([, used]) => Number(used))) + 1;
    const comment = [(required === true || isArgument) && "Required.", help && `${help}.`].filter(Boolean).join(" ");
    text = extendBlock(text, request, `${comment && `  // ${comment}\n`}  ${TYPES[type]} ${snakeCase(name)} = ${number};\n`);
  }
  return text;
}

/** Returns a service or message without its closing brace. */
function findBlock(file: string, head: string): string | undefined {
  return new RegExp(`^${head} \\{\\n[^]*?(?=^\\})`, "m").exec(file)?.[0];
}

function extendBlock(file: string, head: string, lines: string): string {
  return file.replace(findBlock(file, head) ?? "", (block) => block + lines);
}
