/** Ways from this machine into a guest. `roost vm ssh` finds out who logs in and which host keys are right, and calls ssh through `roost vm tunnel`. */
import { connect, createServer } from "node:net";
import t from "tap";
import { parseGuestLogin, readKnownHost, updateKnownHosts } from "../../../src/cli/commands/vm/ssh-host-keys.ts";
import { cliHost } from "../../support/api/cli.ts";
import { quote } from "../../../src/model/messages/message.ts";
import { once } from "node:events";
import { redScreen } from "../../support/fakes/vnc-server.ts";

const KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAdCgbu2aekNLLNam/i7a2Oei3HhHvaFX0KPUj/2L9d0";
const RSA = `ssh-rsa ${"AAAAB3NzaC1yc2EAAAADAQABAAABgQ".repeat(4)}==`;
/** As Debian's cloud images print it at their first boot. */
const PRINTED = `[  OK  ] Started ssh.service\r
ci-info: ++++++++++Authorized keys from /home/debian/.ssh/authorized_keys for user debian++++++++++\r
<14>Dec 23 07:00:01 cloud-init: #############################################################\r
-----BEGIN SSH HOST KEY KEYS-----\r
${RSA} root@web\r
${KEY} root@web\r
-----END SSH HOST KEY KEYS-----\r
web login: `;

t.test("the guest's host keys and account are read from its serial console", async (t) => {
  t.same(parseGuestLogin(PRINTED), { keys: [RSA, KEY], user: "debian" });
  t.same(parseGuestLogin(`${PRINTED}\n${PRINTED.replace(RSA, "")}`), { keys: [KEY], user: "debian" }, "the last ones count");
  t.same(parseGuestLogin("login: "), { keys: [], user: null });
});

t.test("host keys are stored per VM, and replace only that VM's old ones", async (t) => {
  const file = updateKnownHosts("other ssh-ed25519 AAAA\n", "vm-1", { keys: [RSA, KEY], user: "debian" });
  t.equal(file, `other ssh-ed25519 AAAA\nvm-1 ${RSA} debian\nvm-1 ${KEY} debian\n`);
  t.same(readKnownHost(file, "vm-1"), { keys: [RSA, KEY], user: "debian" });
  t.equal(updateKnownHosts(file, "vm-1", { keys: [KEY], user: null }), `other ssh-ed25519 AAAA\nvm-1 ${KEY}\n`, "old keys do not stay");
});

const isRoot = process.getuid?.() === 0;

t.test("ssh is called through the cluster, and checks these keys", { skip: isRoot ? false : "only root may serve port 22" }, async (t) => {
  const host = await cliHost(1);
  t.teardown(() => host.close());
  const { cluster, folder, files } = host;
  const server = createServer((socket) => void socket.end());
  await new Promise<void>((resolve) => void server.listen(22, "127.0.0.22", resolve));
  t.teardown(() => server.close());
  await host.run(["vm", "create", "-f", "-", "--hold"], { readStdin: async () => "{name: web, cpus: 1, memory: 64MiB, nics: []}" });
  const { state } = cluster.store;
  const nodeId = cluster.nodeIds[0]!;
  const network = {
    id: "net",
    name: "back",
    number: 1,
    base: "127.0.0.0",
    size: 99,
    prefix: 24,
    mtu: 1450,
    sharedWith: [],
    createdAtMs: 0,
    revision: 1,
  };
  state.write({ table: "networks", key: network.id, row: network });
  const node = state.nodes.get(nodeId)!;
  state.write({
    table: "nodes",
    key: nodeId,
    row: { ...node, info: { ...node.info!, networks: [{ networkId: "net", mode: "bridged", problem: "" }] } },
  });
  const [vm] = state.vms.values();
  const nics = [{ network: "back", ip: "127.0.0.22", mac: "02:00:7f:00:00:16", bridge: "roost1", model: "virtio" as const }];
  const claim = { nodeId, generation: 1, deadline: null } as never;
  const history = [{ state: "running" as const, atMs: 0, nodeId, generation: 1, why: quote("") }];
  state.write({
    table: "vms",
    key: vm!.id,
    row: { ...vm!, state: "running", claim, history, definition: { ...vm!.definition, nics } },
  });
  let printed = "";
  const before: string[] = [];
  cluster.server.subsystems.consoles = {
    ...cluster.server.subsystems.consoles,
    serial: async function* () {
      yield Buffer.from(before.shift() ?? printed);
    },
  };
  const calls: string[][] = [];
  const run = async (command: readonly string[]): Promise<number> => (calls.push([...command]), 3);
  const ssh = async (...words: string[]): Promise<string> => {
    const { code, err } = await host.run(["vm", "ssh", ...words], { run });
    t.equal(code, 3, err);
    return calls.at(-1)!.join(" ");
  };
  const known = `${folder}/.config/roost/known_hosts.d/${vm!.id}`;
  const first = await ssh("web");
  t.match(first, /StrictHostKeyChecking=accept-new/, "nothing is known yet");
  t.ok(files.has(known), "ssh needs the folder");
  // The SSH server listens before cloud-init has printed anything of use.
  const begins = "Cloud-init v. 22.4.2 running 'init-local' at Fri\n";
  const ends = "Cloud-init v. 22.4.2 finished at Fri\n";
  before.push(begins);
  printed = begins + PRINTED + ends;
  const second = await ssh("web", "-i", "key", "--", "uptime", "-p");
  t.match(second, new RegExp(`ProxyCommand=roost vm tunnel ${vm!.id} 22 .*HostKeyAlias=${vm!.id} .*StrictHostKeyChecking=yes`));
  t.ok(second.endsWith(`-l debian -i key ${vm!.id}.roost -- uptime -p`), second);
  t.match(files.get(known), KEY);
  printed = "";
  t.match(
    await ssh("web", "-l", "ann"),
    new RegExp(`StrictHostKeyChecking=yes .* -l ann ${vm!.id}\\.roost$`),
    "also when the guest has printed much since",
  );
  t.match(await ssh("ben@web"), new RegExp(` -l ben ${vm!.id}\\.roost$`), "as ssh takes it");
  const row = state.vms.get(vm!.id)!;
  state.write({ table: "vms", key: row.id, row: { ...row, definition: { ...row.definition, context: { reruns: 1 } } } });
  printed = begins + PRINTED + ends + begins + ends;
  t.match(await ssh("web"), new RegExp(`HostKeyAlias=${row.id}-1 .*=accept-new`), "keys from before a rerun do not count");

  await new Promise((resolve) => void server.close(resolve));
  const interrupt = new AbortController();
  calls.length = 0;
  const waited = await host.run(["vm", "ssh", "web"], { run, signal: interrupt.signal, err: () => interrupt.abort() });
  t.same([waited.code, calls], [130, []], "a signal ends the wait for the guest, and no ssh is started");
});

const { DESECBCipher } = (await import(new URL("crypto/des.js", import.meta.resolve("@novnc/novnc")).href)) as {
  DESECBCipher: { importKey(key: Buffer, ...options: unknown[]): { encrypt(algorithm: object, data: Buffer): Uint8Array } };
};

/** Logs in as RFC 6143 says, with the DES of another implementation. Returns the result, and what follows if the server lets it in. */
async function logIn(port: number, password: string, version: "003" | "008"): Promise<{ result: number; width?: number }> {
  await using viewer = connect(port, "127.0.0.1");
  const take = async (length: number): Promise<Buffer> => {
    for (;;) {
      const bytes = viewer.read(length) as Buffer | null;
      if (bytes !== null) return bytes;
      await once(viewer, "readable");
    }
  };
  await take(12);
  viewer.write(`RFB 003.${version}\n`);
  t.same([...(await take(version === "003" ? 4 : 2))], version === "003" ? [0, 0, 0, 2] : [1, 2], "it offers only a password");
  if (version === "008") viewer.write(Buffer.of(2));
  viewer.write(DESECBCipher.importKey(Buffer.from(password), { name: "DES-ECB" }, false, ["encrypt"]).encrypt({}, await take(16)));
  const result = (await take(4)).readUInt32BE();
  if (result !== 0) return { result };
  viewer.write(Buffer.of(1));
  return { result, width: (await take(24)).readUInt16BE() };
}

t.test("a local VNC viewer reaches the screen, but only with the password", async (t) => {
  const host = await cliHost(1);
  t.teardown(() => host.close());
  const { cluster } = host;
  await host.run(["vm", "create", "-f", "-", "--hold"], { readStdin: async () => "{name: web, cpus: 1, memory: 64MiB, nics: []}" });
  const { state } = cluster.store;
  const [vm] = state.vms.values();
  const claim = { nodeId: cluster.nodeIds[0]!, generation: 1, deadline: null } as never;
  t.match((await host.run(["vm", "vnc", "web"])).err, /error: VM web is pending\nhint: start it with `roost vm start web`/);
  state.write({ table: "vms", key: vm!.id, row: { ...vm!, state: "running", claim } });
  cluster.server.subsystems.consoles = { ...cluster.server.subsystems.consoles, screen: async () => redScreen([]) };
  const interrupt = new AbortController();
  let said = (_text: string): void => {};
  const told = new Promise<string>((resolve) => (said = resolve));
  const running = host.run(["vm", "vnc", "web"], { signal: interrupt.signal, out: (text) => said(text) });
  const [, port, password = ""] = /127\.0\.0\.1:(\d+) .* password is (\S+)/.exec(await told) ?? [];
  for (const version of ["003", "008"] as const) {
    t.same(await logIn(Number(port), "guessing", version), { result: 1 });
    t.same(await logIn(Number(port), password, version), { result: 0, width: 64 });
  }
  const idle = connect(Number(port), "127.0.0.1");
  await once(idle, "data");
  const closed = once(idle, "close");
  interrupt.abort();
  await closed;
  t.match(await running, { err: /^$/ });
  const opened: string[][] = [];
  const run = async (command: readonly string[]): Promise<number> => {
    opened.push([...command]);
    if (command[0] === "remote-viewer") throw Object.assign(new Error("not installed"), { code: "ENOENT" });
    return 0;
  };
  await host.run(["vm", "vnc", "web"], { run, env: { ...host.io.env, DISPLAY: ":0" } });
  t.match(opened, [
    ["remote-viewer", /\.vv$/],
    ["vncviewer", "-passwd", String, /^127\.0\.0\.1::\d+$/],
  ]);
});
