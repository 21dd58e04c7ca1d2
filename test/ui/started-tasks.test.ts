/** The REST client hands every task that a request starts to the task panel. */
import "./location.ts";
import t from "tap";
import { descriptor } from "../../src/gen/descriptor.ts";
import { request, send } from "../../src/ui/client/api.ts";
import { newTaskIds, TASK_FIELDS } from "../../src/ui/client/started-tasks.ts";

t.test("every field in which a response names a task is known", (t) => {
  type Namespace = { nested: Record<string, Namespace>; fields?: Record<string, unknown> };
  const messages = Object.entries((descriptor as unknown as Namespace).nested["roost"]!.nested["v1"]!.nested);
  const fields = messages.flatMap(([name, { fields = {} }]) => (name.endsWith("Response") ? Object.keys(fields) : []));
  t.same([...new Set(fields.filter((field) => /task(?!Count)/i.test(field)))].toSorted(), TASK_FIELDS.toSorted());
  t.end();
});

t.test("the tasks of a change are followed, and those of a read or a dry run are not", async (t) => {
  const listNoted = async (response: Response, act: () => Promise<unknown>): Promise<readonly string[]> => {
    globalThis.fetch = async () => response;
    newTaskIds.value = [];
    await act();
    return newTaskIds.value;
  };
  const change = () => send("POST", "/x", {});
  for (const body of [{ task: "t1" }, { taskId: "t1" }, { tasks: ["t1"] }, { taskIds: ["t1"] }, { task: { id: "t1" } }])
    t.same(await listNoted(Response.json(body), change), ["t1"], JSON.stringify(body));
  t.same(await listNoted(Response.json({ task: "", tasks: [] }), change), []);
  t.same(await listNoted(new Response(null, { headers: { "roost-task": "t1" } }), () => request("/x", { method: "PATCH" })), ["t1"]);
  for (const call of [
    ["GET", "/x", undefined],
    ["POST", "/dry-run/x", {}],
    ["POST", "/x", { dryRun: true }],
    ["POST", "/x", { validateOnly: true }],
  ] as const)
    t.same(await listNoted(Response.json({ task: "t1" }), () => send(call[0], call[1], call[2])), [], JSON.stringify(call));
});
