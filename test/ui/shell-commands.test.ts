/** The commands that the web UI shows can be pasted into a shell, whatever was typed. */
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { formatCommand } from "../../src/ui/format/shell-commands.ts";
import { buildInvitation } from "../../src/ui/view-models/invitation.ts";

t.test("an argument that starts with a dash is no option, and zsh expands nothing", async (t) => {
  t.equal(formatCommand(["vm", "exec", "web", "--version"], { shell: true }), "roost vm exec web --shell -- --version");
  t.equal(formatCommand(["vm", "keys", "web", "-"], { login: "=ann" }), "roost vm keys web - --login '=ann'");
  const facts = { clusterName: "c", user: "ann", password: "p", origin: "https://a", caFingerprint: "ab" };
  t.match(buildInvitation({ ...facts, voters: ["[fd00::1]:7710"] }).text, "roost login '[fd00::1]:7710' --user ann --fingerprint ab");
});

t.test("no form has an option among the words of its command, where it would become an argument", async (t) => {
  const files = globSync(join(import.meta.dirname, "../../src/ui/{forms,pages,components}/**/*.{ts,tsx}"));
  t.same(
    files.flatMap((file) => readFileSync(file, "utf8").match(/.*["`]--[a-z$][^"`\s]*["`][,\]].*/g) ?? []),
    [],
  );
});
