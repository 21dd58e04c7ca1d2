/** OpenNebula's XML-RPC on the web listener. ROOST_REQUESTS=20000 fuzzes for longer, and ROOST_SEED repeats a run. */
// @slow
import "../../support/real/private-network.ts";
import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import t from "tap";
import { FREE_FAILURES } from "../../../src/api/auth/login-throttle.ts";
import { userService } from "../../../src/api/access/user.ts";
import { vmService } from "../../../src/api/vm/vm.ts";
import { seededRandom } from "../../../src/base/random.ts";
import { withDefaults } from "../../../src/base/rpc/rpc.ts";
import { acceptXmlRpc } from "../../../src/compat/opennebula/gateway.ts";
import { METHODS } from "../../../src/compat/opennebula/methods.ts";
import { buildXml, type Value } from "../../../src/compat/opennebula/xmlrpc.ts";
import { findAll, parseXmlTree } from "../../../src/model/import/xml-tree.ts";
import { autoCluster } from "../../support/cluster/live-cluster.ts";
import { mutateText } from "../../support/fuzz/text.ts";
import { startTestWeb } from "../../support/web/server.ts";
import { EXAMPLES } from "./examples.ts";

const PYTHON = "/usr/bin/python3";
const VM = "CPU = 1 MEMORY = 64";
const cluster = await autoCluster(2, 4_096);
let isOn = true;
const web = await startTestWeb(t, cluster, { loadXmlRpc: () => Promise.resolve(isOn ? acceptXmlRpc : null) });

async function createSession(user: string, grants: object): Promise<string> {
  await userService.CreateUser(withDefaults("CreateUserRequest", { name: user, grants }), cluster.as());
  const { token } = await userService.CreateUserToken(withDefaults("CreateUserTokenRequest", { user, name: "one" }), cluster.as());
  return `${user}:${token}`;
}

function formatCall(method: string, ...params: Value[]): string {
  const param = params.map((one) => ({
    value: typeof one === "string" ? one : typeof one === "number" ? { int: one } : { boolean: +one },
  }));
  return buildXml({ methodCall: { methodName: `one.${method}`, params: { param } } });
}

async function post(xml: string): Promise<{ value: string; code: number }> {
  const { status, body } = await web.call("POST", "/RPC2", {}, Buffer.from(xml));
  if (status !== 200) return { value: JSON.stringify(body), code: status };
  const [, value, code] = findAll(parseXmlTree(body as string).at(-1), "data")[0]?.children.map(({ children }) => children[0]?.text) ?? [];
  return { value: value ?? String(body), code: Number(code ?? -1) };
}

const call = (method: string, ...params: Value[]): ReturnType<typeof post> => post(formatCall(method, ...params));
const admin = await createSession("ann", { role: "admin" });

t.test("Python's xmlrpc.client calls every method", { skip: !existsSync(PYTHON) && "needs python3" }, async (t) => {
  const words = [join(import.meta.dirname, "client.py"), `https://127.0.0.1:${web.port}/RPC2`, web.ca, admin];
  let isDone = false;
  const client = promisify(execFile)(PYTHON, words).finally(() => (isDone = true));
  const settled = client.catch(() => {});
  while (!isDone) {
    await cluster.settle();
    await Promise.race([settled, new Promise((resolve) => setTimeout(resolve, 20))]);
  }
  t.equal((await client).stdout, "done\n");
});

t.test("instantiating refuses variables, because the template's own are substituted already", async (t) => {
  const { value } = await call("template.allocate", admin, `NAME = reset ${VM} DB = prod CONTEXT = [START_SCRIPT = "reset $DB"]`);
  const instantiate = (extra: string) => call("template.instantiate", admin, Number(value), "", true, extra);
  t.match(await instantiate("DB = test"), { value: /DB: .*one\.vm\.allocate/ });
  t.match(await instantiate('CONTEXT = [DB = "test"]'), { value: /DB: .*one\.vm\.allocate/ });
  t.match(await instantiate('CONTEXT = [START_SCRIPT = "rm -r /srv/$DB"]'), { value: /\$DB.*one\.vm\.allocate/ });
  t.match(await instantiate('LABELS = a CONTEXT = [NETWORK = YES, TOKEN = YES, SET_HOSTNAME = "db-$VMID"]'), { code: 0 });
});

t.test("calls have the caller's permissions", async (t) => {
  const viewer = await createSession("vic", { role: "viewer" });
  const tenant = await createSession("tom", { vdcs: { web: "operator" } });
  const { value: foreign } = await call("vm.allocate", admin, `NAME = foreign ${VM}`, true);
  t.match(await call("vm.allocate", viewer, VM), { code: 0x200 });
  t.match(await call("template.allocate", viewer, `NAME = t ${VM}`), { code: 0x200 });
  t.match(await call("vm.action", tenant, "terminate-hard", Number(foreign)), { code: 0x400 });
  t.match(await call("vm.allocate", tenant, `NAME = own ${VM}`, true), { code: 0 });
  t.same((await call("vmpool.info", tenant)).value.match(/(?<=<G?NAME>)\w+/g), ["web", "own"]);
  t.match(await call("template.allocate", tenant, `NAME = own ${VM}`), { code: 0 });
  for (const more of ["VDC = default", "DISK = [ SOURCE = /public.img, CLONE = no ]", "DISK = [ TYPE = block, SOURCE = /dev/sda ]"])
    t.ok([0x200, 0x1000].includes((await call("template.allocate", tenant, `NAME = t ${VM} ${more}`)).code), more);
  const operator = await createSession("olga", { role: "operator" });
  for (const { info } of cluster.store.state.nodes.values())
    Object.assign(info!, { blockDevices: [{ path: "/dev/sda", device: "/dev/sda", sizeBytes: 2 ** 30 }] });
  for (const type of ["block", "disk"]) {
    const device = `NAME = t ${VM} DISK = [ TYPE = ${type}, SOURCE = /dev/sda ]`;
    t.match(await call("template.allocate", operator, device), { code: 0x200, value: /host block device/ }, type);
  }
  const script = `NAME = t ${VM} NIC = [ BRIDGE = br0, SCRIPT = /etc/qemu-ifup ]`;
  t.match(await call("template.allocate", tenant, script), { code: 0x200 });
  t.match(await call("vm.allocate", tenant, `NAME = placed ${VM} REQUIREMENTS = "CLUSTER_ID = 100"`, true), { code: 0 });
  t.match(JSON.stringify(cluster.store.eventsSince(0, 10_000)), "user:tom/one");
});

t.test("only a request with a valid token can be large", async (t) => {
  const script = `#!/bin/sh\n${"a && b > c\n".repeat(23_000)}`;
  const text = `NAME = large ${VM} CONTEXT = [ USER_DATA = "${script}" ]`;
  t.match(await call("vm.allocate", admin, text, true), { code: 0 });
  const { vm } = await vmService.GetVm(withDefaults("GetVmRequest", { vm: "large" }), cluster.as());
  t.ok(vm?.definition?.context?.userData === script);
  for (const session of [`${admin.slice(0, -4)}AAAA`, "ann:password"])
    t.match(await call("vm.allocate", session, text.slice(0, 20_000)), { code: 400, value: /16 KiB.*API token/ });
  t.match(await call("vm.allocate", admin, "#".repeat(2 ** 20)), { code: 400, value: "1 MiB" });
});

t.test("CDATA is literal text", async (t) => {
  const xml = formatCall("vm.allocate", admin, "TEXT", true).replace("TEXT", `<![CDATA[NAME = cdata ${VM} DESCRIPTION = "&lt;"]]>`);
  t.match(await post(xml), { code: 0 });
  t.equal((await vmService.GetVm(withDefaults("GetVmRequest", { vm: "cdata" }), cluster.as())).vm?.definition?.description, "&lt;");
});

t.test("repeated requests to terminate a VM share one wait", async (t) => {
  const methods: string[] = [];
  const ended = Promise.withResolvers<object>();
  const responses: Record<string, unknown> = {
    ListVms: { vms: [{ id: "a", number: 1, state: "running", definition: null }], nextPageToken: "" },
    GetTask: ended.promise,
  };
  const fake = async (_service: string, method: string): Promise<unknown> => (methods.push(method), responses[method] ?? { task: "t" });
  const terminate = () => METHODS["vm.action"]!.run({ call: fake as never, user: "eve", vdc: "" }, "terminate" as never, 1 as never);
  const waiting = [terminate(), terminate(), terminate()];
  ended.resolve({ task: { state: "done" } });
  await Promise.all(waiting);
  t.same(
    methods.filter((method) => method !== "ListVms"),
    ["StopVm", "GetTask", "DeleteVm"],
  );
});

t.test("logins are throttled and audited", async (t) => {
  const password = "correct: horse";
  await userService.SetPassword(withDefaults("SetPasswordRequest", { user: "ann", password }), cluster.as());
  t.match(await call("system.version", `ann:${password}`), { code: 0 });
  const token = (await createSession("bob", { role: "viewer" })).slice("bob:".length);
  for (const session of ["", `ann:${token}`, `bob:${token.slice(0, -2)}`]) t.match(await call("system.version", session), { code: 0x100 });
  const nowMs = Date.now();
  cluster.server.nowMs = () => nowMs;
  for (let i = 0; i < FREE_FAILURES.perName; i++) t.match(await call("system.version", "ann:wrong"), { value: "incorrect", code: 0x100 });
  t.match(await call("system.version", `ann:${password}`), { value: "too many failed login attempts", code: 0x100 });
  const entries = (await cluster.server.localAudit.read()).map(({ action, subject, refused }) => `${action} ${subject} ${refused}`);
  t.match(entries.join("\n"), /Login ann \n[^]*GetCaller +the token is unknown[^]*Login ann incorrect/);
});

t.test("damaged requests get an answer, and none shows a bug", { timeout: 3_000_000 }, async (t) => {
  const session = await createSession("fuzz", { role: "admin" });
  const random = seededRandom(Number(process.env["ROOST_SEED"] ?? 1));
  const pick = <T>(some: readonly T[]): T => some[random.below(some.length)] as T;
  const values: Record<string, () => Value> = {
    s: () => pick([mutateText(EXAMPLES, random), `NAME = x${random.below(9)} ${VM}`, "", "resume", "poweroff-hard", "reboot"]),
    i: () => pick([-1, -2, 0, 1, 2, 3, 2 ** 40]),
    b: () => random.below(2) === 0,
  };
  const bugs: string[] = [];
  for (let left = Number(process.env["ROOST_REQUESTS"] ?? 100); left > 0; left--) {
    const [name, { params }] = pick(Object.entries(METHODS));
    const valid = formatCall(name, session, ...params.split("").map((letter) => values[letter.toLowerCase()]!()));
    const xml = random.below(2) === 0 ? valid : mutateText([valid], random);
    const { value, code } = await post(xml);
    if (code === 0x2000 || code === 500) bugs.push(`${xml}: ${value}`);
  }
  t.same(bugs, []);
  t.match(await post('<!DOCTYPE a [<!ENTITY e SYSTEM "file:///etc/passwd">]><methodCall/>'), { value: /<fault>.*document type/ });
  t.match(await post("<a>".repeat(2_000) + "</a>".repeat(2_000)), { value: "<fault>" });
  t.match(await post("x".repeat(20_000)), { code: 400 });
});

t.test("the endpoint can be turned off", async (t) => {
  isOn = false;
  t.match(await call("system.version", admin), { code: 404, value: "opennebula.xmlrpc on" });
});
