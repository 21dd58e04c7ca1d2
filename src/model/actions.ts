/** Every declared action (action.ts), and the form in which the layers read them. */
import type { Action, ActionKind, Input, Risk } from "./action.ts";
import { IMAGE_ACTIONS } from "./image/actions.ts";
import type { Values } from "./resource-fields.ts";
import { camelCase } from "./resource.ts";
import { SERVICE_ACTIONS } from "./service/actions.ts";
import { TEMPLATE_ACTIONS } from "./snapshot/actions.ts";
import { VM_ACTIONS } from "./vm/actions.ts";
import { VOLUME_ACTIONS } from "./volume/actions.ts";
import { NODE_ACTIONS } from "./node/actions.ts";

export const ACTIONS = {
  image: IMAGE_ACTIONS,
  node: NODE_ACTIONS,
  service: SERVICE_ACTIONS,
  template: TEMPLATE_ACTIONS,
  vm: VM_ACTIONS,
  volume: VOLUME_ACTIONS,
};

export type ActionMethod<Kind extends ActionKind> = keyof (typeof ACTIONS)[Kind] & string;

export interface NamedInput extends Input {
  /** In the request: `sizeBytes`. */
  name: string;
  /** After its flag: `size`, `insteadOf`. */
  key: string;
  isArgument: boolean;
}

/** An action without the type of its request, and with its defaults filled in. */
export interface NamedAction<Kind extends ActionKind> extends Action<Kind, Values> {
  kind: Kind;
  method: string;
  route: NonNullable<Action<Kind, Values>["route"]>;
  inputs: NamedInput[];
}

export function listActions<Kind extends ActionKind>(kind: Kind): NamedAction<Kind>[] {
  return Object.keys(ACTIONS[kind]).map((method) => getAction(kind, method as ActionMethod<Kind>));
}

export function getAction<Kind extends ActionKind>(kind: Kind, method: ActionMethod<Kind>): NamedAction<Kind> {
  const action = ACTIONS[kind][method] as Action<Kind, Values>;
  const inputs = Object.entries((action.input ?? {}) as Record<string, Input>).map(([name, input]) => {
    const [word = ""] = /\w[\w-]*/.exec(input.flag) ?? [];
    return { ...input, name, key: camelCase(word), isArgument: input.flag.startsWith("<") };
  });
  return { route: `POST /${kind}s/{${kind}}/${action.verb}`, ...action, kind, method, inputs };
}

export function getRisk<Request>({ risk }: { risk: Risk | ((request: Request) => Risk) }, request: Request): Risk {
  return typeof risk === "function" ? risk(request) : risk;
}
