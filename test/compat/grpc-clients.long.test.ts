/** Runs the commands and programs of docs/how-to/automation.md#grpc against a real agent. */
// @area compat
// @lane shared
import "./grpc-packages.ts";
import "../support/real/private-network.ts";
import { cp, mkdir, readFile, symlink, writeFile } from "node:fs/promises";
import { join } from "node:path";
import t from "tap";
import { parse } from "yaml";
import { CHECKOUT } from "../../scripts/lab/paths.ts";
import { run } from "../../scripts/lab/run.ts";
import { Hosts } from "../support/real/loopback-hosts.ts";
import { readGuide } from "../support/guide.ts";

const HOW_TO = readGuide("automation#grpc");
const CLIENTS = [
  { heading: "Go", file: "main.go", command: ["go", "run", "."] },
  { heading: "Python", file: "main.py", command: ["/usr/bin/python3", "main.py"] },
  { heading: "TypeScript", file: "main.mts", command: [process.execPath, "main.mts"] },
];

t.setTimeout(900_000);
t.test("the examples create a VM and watch it start", { timeout: 900_000 }, async (t) => {
  const hosts = await Hosts.create();
  t.teardown(() => hosts.close());
  const node = await hosts.add("n1");
  await node.up();
  await writeFile(join(hosts.root, "disk.raw"), Buffer.alloc(2 ** 20, 1));
  await node.must("image", "import", "debian-13", join(hosts.root, "disk.raw"), "--wait");
  await node.must("user", "create", "boss", "--role", "admin");
  await node.must("user", "create", "ci", "--role", "operator");
  const token = (await node.must("user", "token", "create", "example", "--user", "ci")).trim();
  await node.must("context", "create", "--user", "boss", "--out", join(hosts.root, "context.yaml"));

  // In a GOPATH, the module `example` finds Debian's libraries without `go mod tidy`, which needs the network.
  const cwd = join(hosts.root, "go/src/example");
  await mkdir(cwd, { recursive: true });
  await cp(join(CHECKOUT, "proto"), join(cwd, "proto"), { recursive: true });
  await symlink(join(CHECKOUT, "node_modules"), join(cwd, "node_modules"));
  await writeFile(join(cwd, "ca.pem"), (parse(await readFile(join(hosts.root, "context.yaml"), "utf8")) as { ca: string }).ca);
  const go = { GO111MODULE: "off", GOPATH: `${join(hosts.root, "go")}:/usr/share/gocode`, CGO_ENABLED: "0" };
  const options = { cwd, timeoutMs: 600_000, env: { ...go, ROOST_ADDRESS: node.api, ROOST_API_TOKEN: token } };

  for (const { heading, file, command } of CLIENTS)
    await t.test(heading, { timeout: 600_000 }, async (t) => {
      const section = HOW_TO.split("\n### ").find((text) => text.startsWith(`${heading}\n`))!;
      for (const [, language, text = ""] of section.matchAll(/```(\w+)\n([^]*?)```/g))
        await (language === "sh" ? run(["sh", "-ec", text], options) : writeFile(join(cwd, file), text));
      const output = await run(command, options);
      // By the revision of the response, the scheduler may have placed the VM already.
      t.match(output, new RegExp(`^vm.(created|placed) .*from-${heading.toLowerCase()}[^]*vm.state .*running\n$`), output);
    });
});
