import { basename, dirname } from "node:path";
import t from "tap";
import { openDraft } from "../../../src/cli/input/prompt.ts";

t.test("a draft stays in its own directory, whatever the server calls the VM", async (t) => {
  const draft = await openDraft(`../roost-draft-${process.pid}.yaml`, "");
  t.teardown(() => draft.discard());
  t.match(basename(dirname(draft.path)), /^roost-edit-/);
});
