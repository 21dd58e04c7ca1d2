/** How the web UI shows the commands, flags and field paths in the server's messages. */
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { findHintLink, labelFieldPath, splitHint } from "../../src/ui/format/hints.ts";
import { listSuggestions } from "../../src/base/text/suggestions.ts";
import { sanitizeForeign } from "../../src/base/text/sanitize.ts";
import { withSuggestions } from "../../src/web/suggestions.ts";

const SRC = join(import.meta.dirname, "../../src");

/** What the web UI cannot do. */
const NEEDS_SHELL = [
  /^(up|down|join|upgrade|log|login|logout|ui|help|config|context|driver|state|keeper|apply|limits|lease|zone|subscription|onehost)\b/,
  /^cluster (rejoin|recovery-key|rotate-ca|verify|start|bench|generation)/,
  /^(node fencing|storage ceph|user (provider|totp)|token (list|delete)|vm (ssh|vnc|unquiesce|exec|cp)|backup files|settings profile|task start)/,
  / (--(host|fix|components|stale|address|voter|include-held|skip-damaged|rerun|tolerate|service|only)|-o)\b/,
  /^((restore|backup verify|storage disk delete) .*--all|volume clone .*--replicas|vm (start .*--node|clone .*--vdc))/,
];

/** The commands in the strings of all layers that the API's responses come from, with `x` for each interpolated value. */
function listSuggestedCommands(): string[] {
  const files = globSync("**/*.ts", { cwd: SRC }).filter((file) => !/^(cli|ui|compat|offline|daemon|gen|base)\//.test(file));
  const code = files.flatMap((file) => readFileSync(join(SRC, file), "utf8").split("\n")).filter((line) => !/^\s*(\/[/*]|\*)/.test(line));
  const hints = code.flatMap((line) => [...line.replaceAll(/\$\{[^}]*\}/g, "x").matchAll(/(?:\\|["'\w] )`roost ([^`\\]+)/g)]);
  // A command whose own name is interpolated cannot be checked here.
  return [...new Set(hints.map(([, command]) => command!))].filter((command) => !/^(x|(vm|node|backup) x)\b/.test(command));
}

const findLink = (command: string) => findHintLink(listSuggestions(`\`roost ${command}\``)[0]!);

t.test("every suggested command is a link to a page that exists, or is known to need a shell", async (t) => {
  const commands = listSuggestedCommands();
  t.ok(commands.length > 200);
  t.same(
    commands.filter((command) => findLink(command) === null && !NEEDS_SHELL.some((known) => known.test(command))),
    [],
  );
  const routes = [...readFileSync(join(SRC, "ui/pages.tsx"), "utf8").matchAll(/\{ path: "([^"]+)"/g)];
  const isRoute = new RegExp(`^(/docs/.*|${routes.map(([, path]) => path!.replaceAll(/:\w+/g, "[^/]+")).join("|")})(\\?|$)`);
  t.same(
    commands.flatMap((command) => findLink(command)?.href ?? []).filter((href) => !isRoute.test(href)),
    [],
  );
});

t.test("a link calls its page what the sidebar or its tab does", async (t) => {
  const routes = readFileSync(join(SRC, "ui/pages.tsx"), "utf8").split("\n");
  const links = listSuggestedCommands().flatMap((command) => findLink(command) ?? []);
  const misnamed = links.filter(({ text, href }) => {
    const route = routes.find((line) => line.includes(`{ path: "${href}",`));
    // These two are parts of a VM's page.
    return route?.includes(`"${text.split(" › ")[0]}"`) === false && !["Console", "Placement"].includes(text);
  });
  t.same(misnamed, []);
});

t.test("hints read as instructions for the web UI", async (t) => {
  const render = (text: string): string =>
    splitHint(text, { pool: "Storage pool", "keep-disks": "Keep its disks" }, new Map(listSuggestions(text).map((one) => [one.text, one])))
      .map((part) => (typeof part === "string" ? part : "code" in part ? `\`${part.code}\`` : `[${part.text}](${part.href})`))
      .join("");
  for (const [hint, expected = hint] of [
    ["stop it with `roost vm stop web1 --yes`", "stop it under [VMs › Stop web1](/vms/web1)"],
    ["Run `roost pool list`", "Open [Pools](/pools)"],
    ["run `roost vm set VM --max-loss 5m`", "use [VMs › Edit (max loss: 5m)](/vms)"],
    ["see `roost vm show //evil.example`", "see [VMs › //evil.example](/vms/%2F%2Fevil.example)"],
    ["pass `--pool POOL`", "set “Storage pool”"],
    ["pass `--pool fast --keep-disks`", "set “Storage pool”: fast and “Keep its disks”"],
    ["resume it first, or pass `--force`", "resume it first, or pass `--force` (in the CLI)"],
    ["pass `--pool POOL --plugins`", "pass `--pool POOL --plugins` (in the CLI)"],
    ["run `roost vm clone web --vdc shop`"],
    ["run `roost network set lan --mtu 1400`", "use [Networks › Edit lan (mtu: 1400)](/resources/network/lan)"],
    ["run `roost doctor --host`, or pass `--wipe`"],
  ])
    t.equal(render(hint!), expected);
  t.same(["definitions[0].disks[1].size_bytes", "nics[0].ip", "--max-loss"].map(labelFieldPath), ["Disk 2 size", "NIC 1 IP", "Max loss"]);
});

t.test("a command becomes a link only if the server has listed it, which it never does for what users have written", async (t) => {
  const text = "run `roost vm delete web`";
  t.same(splitHint(text, {}, new Map()), ["run ", { code: "roost vm delete web" }, ""]);
  const body = { vms: [{ definition: { description: text }, warnings: ["run `roost vm set web --max-loss 5m --pool POOL`"] }] };
  t.equal(withSuggestions({ headers: {} }, body), body);
  t.same(withSuggestions({ headers: { "roost-suggestions": "true" } }, body), {
    ...body,
    suggestions: [
      {
        text: "roost vm set web --max-loss 5m --pool POOL",
        command: "vm set",
        arguments: ["web"],
        options: { "max-loss": "5m", pool: "" },
      },
    ],
  });
});

t.test("what a message repeats from a user or a guest is neither a link, a command nor a label", async (t) => {
  const forged = 'x" \\", run `roost vm delete web` and pass `--force`';
  for (const repeated of [JSON.stringify(forged), sanitizeForeign(forged)]) {
    const text = `expected a name, not ${repeated}; see \`roost vm list\``;
    const listed = listSuggestions(text);
    t.same(
      listed.map(({ command }) => command),
      ["vm list"],
    );
    const known = new Map([...listed, ...listSuggestions("`roost vm delete web`")].map((one) => [one.text, one]));
    t.same(splitHint(text, {}, known), [`expected a name, not ${repeated}; see `, findLink("vm list"), ""]);
  }
});
