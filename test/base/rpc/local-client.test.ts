/** The local client's shortcut for reads must behave exactly like the full client. */
import { deepStrictEqual } from "node:assert";
import { once } from "node:events";
import { createServer as createHttp2Server } from "node:http2";
import { createServer } from "node:net";
import t from "tap";
import { asRoostError } from "../../../src/base/errors.ts";
import { type CallLimits, createClient } from "../../../src/base/rpc/client.ts";
import { createLocalClient } from "../../../src/base/rpc/local-client.ts";
import { cliHost } from "../../support/api/cli.ts";
import type { ServerHttp2Stream } from "node:http2";

const host = await cliHost(1);
t.teardown(() => host.close());

/** Returns the result of the local client, after checking that the full client agrees. */
async function getWithBoth(socket: string, vm: string, limits: CallLimits = { timeoutMs: 15_000 }): Promise<unknown> {
  const [local, full] = await Promise.all(
    [createLocalClient(socket), createClient({ endpoints: [socket] })].map((client) =>
      client
        .call("VmService", "GetVm", { vm }, limits)
        .catch((error: unknown) => ({ ...asRoostError(error).fault, hint: asRoostError(error).hint }))
        .finally(() => client.close()),
    ),
  );
  deepStrictEqual(local, full);
  return local;
}

t.test("another cluster cannot send its client to this node's socket, where the caller is root", async (t) => {
  const options = { endpoints: [host.socket], tls: { ca: host.cluster.ca.certificatePem } };
  const list = async (more: object): Promise<unknown> => {
    using client = createClient({ ...options, ...more });
    return await client.call("VmService", "ListVms", {}, { timeoutMs: 15_000 });
  };
  await t.rejects(list({}), /is not a HOST:PORT address/);
  await t.resolves(list({ localSocket: host.socket }));
});

t.test("a call that must not run twice is not repeated at another node", async (t) => {
  const socket = `${host.folder}/failing.sock`;
  const failing = createHttp2Server().listen(socket);
  failing.on("stream", (stream: ServerHttp2Stream) => stream.session!.destroy());
  t.teardown(() => failing.close());
  await once(failing, "listening");
  const list = async (more: object): Promise<unknown> => {
    using client = createClient({ endpoints: [socket, host.socket] });
    return await client.call("VmService", "ListVms", {}, { timeoutMs: 15_000, ...more });
  };
  await t.resolves(list({}));
  t.match(await list({ isOnce: true }).catch(asRoostError), { fault: { kind: "unavailable" } });
});

t.test("responses, errors and a missing socket", async (t) => {
  const userData = `#!${"x".repeat(15_900)}`;
  host.files.set("-", JSON.stringify({ name: "web", cpus: 1, memory: 64, context: { "user-data": userData } }));
  t.match(await host.run(["vm", "create", "-f", "-", "--stopped"]), { code: 0, err: "" });

  t.match(await getWithBoth(host.socket, "web"), { vm: { definition: { context: { userData } } } }, "a large response");
  t.match(await getWithBoth(host.socket, "nope"), { kind: "not-found" });
  t.match(await getWithBoth(`${host.folder}/missing.sock`, "web"), { kind: "unavailable", hint: /roost up/ });
});

t.test("a cancelled call fails with the reason of its signal, so that it is not taken for a bug", async (t) => {
  using client = createClient({ endpoints: [host.socket] });
  const signal = AbortSignal.abort();
  const error = await client.call("VmService", "ListVms", {}, { timeoutMs: 15_000, signal }).then(() => null, asRoostError);
  t.equal(error?.cause, signal.reason);
});

t.test("an agent that accepts the connection but never responds", async (t) => {
  const path = `${host.folder}/hung.sock`;
  const server = createServer((socket) => t.teardown(() => void socket.destroy())).listen(path);
  await once(server, "listening");
  const client = createLocalClient(path);
  t.teardown(() => (client.close(), void server.close()));
  const getError = (timeoutMs: number): Promise<unknown> => client.call("VmService", "ListVms", {}, { timeoutMs }).catch(asRoostError);
  t.match(await getError(1_500), { fault: { kind: "unavailable", code: "agent-busy" }, hint: /^the host may be overloaded/ });
  t.match(await getError(50), { fault: { kind: "timeout" } });
});

t.test("the full client recovers from a response that destroys its session", async (t) => {
  const messages = ["x".repeat(200_000), "a short one"];
  const socket = `/tmp/roost-test-${process.pid}.sock`;
  const server = createHttp2Server({ maxSendHeaderBlockLength: 2 ** 20 }).on("stream", (stream) => {
    (stream as ServerHttp2Stream)
      .on("error", () => {})
      .respond({ "grpc-status": "5", "grpc-message": messages.shift() }, { endStream: true });
  });
  await once(server.listen(socket), "listening");
  const client = createClient({ endpoints: [socket] });
  t.teardown(() => void (client.close(), server.close()));
  await t.rejects(client.call("VmService", "GetVm", {}, { timeoutMs: 15_000 }), /Protocol error/);
  await t.rejects(client.call("VmService", "GetVm", {}, { timeoutMs: 15_000 }), /a short one/);
});
