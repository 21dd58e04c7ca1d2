/** The commands of the declared actions (src/model/action.ts). */
import { capitalize } from "../base/text/words.ts";
import type { ActionKind } from "../model/action.ts";
import { getRisk, listActions, type NamedAction } from "../model/actions.ts";
import type { Values } from "../model/resource-fields.ts";
import { parseDiskBytes } from "../model/vm/definition-options.ts";
import { followTask, WAIT } from "./client/follow-task.ts";
import { callMethod, getObject } from "./client/objects.ts";
import { findAll, forEachRow, type Session } from "./client/session.ts";
import type { RoostCommand } from "./command.ts";
import { YES } from "./input/confirm.ts";
import { confirmCalls, type PlannedCall } from "./client/consent.ts";

/** One command line. */
export interface ActionCall<Kind extends ActionKind> {
  action: NamedAction<Kind>;
  names: string[];
  /** The request, without the object's name. */
  input: Values;
  options: { yes?: boolean; wait?: boolean };
}

/** How a command names its objects, and how it runs. By default, it takes several names and has `--wait`. */
interface CommandStyle<Kind extends ActionKind> {
  /** Adds the command, with the argument that names its objects. */
  addCommand?: (verb: string) => RoostCommand;
  alwaysWaits?: true;
  run?: (session: Session, call: ActionCall<Kind>) => Promise<void>;
}

export function addActionCommands<Kind extends ActionKind>(
  group: RoostCommand,
  kind: Kind,
  chooseStyle: (action: NamedAction<Kind>) => CommandStyle<Kind> = () => ({}),
): void {
  for (const action of listActions(kind)) {
    const { addCommand = (verb) => group.command(`${verb} <${kind}...>`), alwaysWaits, run = runOnEach } = chooseStyle(action);
    const command = addCommand(action.verb).description(action.description);
    if (action.summary !== undefined) command.summary(action.summary);
    for (const { flag, help, isArgument, required } of action.inputs) {
      if (isArgument) command.argument(flag, help);
      else if (required === true) command.requiredOption(flag, help);
      else command.option(flag, help);
    }
    if (action.confirm !== undefined || action.selection?.confirms === true) command.option(...YES);
    if (alwaysWaits !== true) command.option(...WAIT);
    command.sessionAction(async (session, names: string | string[]) =>
      run(session, { action, names: [names].flat(), input: await readInput(session, action, command), options: command.opts() }),
    );
  }
}

async function readInput<Kind extends ActionKind>(
  session: Session,
  { kind, inputs }: NamedAction<Kind>,
  command: RoostCommand,
): Promise<Values> {
  const [names, ...words] = command.processedArgs as [string | string[], ...string[]];
  const values: Values = {};
  for (const { name, key, type, isArgument } of inputs) {
    const given: unknown = isArgument ? words.shift() : command.getOptionValue(key);
    if (type !== "bytes" || typeof given !== "string") {
      values[name] = given;
      continue;
    }
    const isRelative = given.startsWith("+") && typeof names === "string";
    const before = isRelative ? Number(Reflect.get(await getObject(session, kind, names), name)) : 0;
    values[name] = before + parseDiskBytes(isArgument ? key : `--${key}`, isRelative ? given.slice(1) : given);
  }
  return values;
}

/** Calls the action's method on one object. */
export function callAction<Kind extends ActionKind>(session: Session, { action, input }: ActionCall<Kind>, name: string): Promise<Values> {
  return callMethod(session, action.kind, action.method, { ...input, [action.kind]: name });
}

/**
 * Finds all objects first, asks for confirmation, and then reports on each.
 * @param toJson what to print for `-o json` and `-o yaml`, instead of the report
 */
export async function runOnEach<Kind extends ActionKind>(
  session: Session,
  call: ActionCall<Kind>,
  toJson?: (name: string, taskIds: string[]) => object,
): Promise<void> {
  const { io } = session;
  const { action, names, input } = call;
  const { yes = false, wait = false } = call.options;
  const find = async (text: string) => {
    const object = await getObject(session, action.kind, text);
    return { id: object.id, name: object.name, object };
  };
  const found = await findAll(io, names, { what: action.kind, find, destroys: getRisk(action, input) === "destroys" });
  const losses = found.flatMap(({ object }) => action.confirm?.(object, input) ?? []);
  const calls = (): PlannedCall[] =>
    found.map(({ id }) => [`${capitalize(action.kind)}Service`, action.method, { ...input, [action.kind]: id }]);
  await confirmCalls(session, calls, { lines: losses, question: `${capitalize(action.verb)}?`, yes });
  await forEachRow(io, found, async ({ id, name, object }) => {
    const response = (await callAction(session, call, id)) as { task?: string; taskId?: string; taskIds?: string[] };
    const taskIds = response.taskIds ?? [response.task || response.taskId || []].flat();
    for (const taskId of wait ? taskIds : []) await followTask(session, { id: taskId, name });
    if (session.isStructured && toJson !== undefined) return await session.print(toJson(name, taskIds));
    const progress = wait || taskIds.length === 0 ? undefined : action.reportProgress?.(taskIds);
    io.out(`${name}: ${progress ?? action.report?.(object, input, taskIds) ?? "done"}\n`);
  });
}
