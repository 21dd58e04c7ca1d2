/** A session cookie, which browsers send to every port of a host, is useless without the key from the origin's storage. */
import t from "tap";
import { autoCluster } from "../support/cluster/live-cluster.ts";
import { startTestWeb, withSessionKey } from "../support/web/server.ts";

const { call, login } = await startTestWeb(t, await autoCluster(1, 2_048));
const NO_KEY = { "roost-session-key": "" };

t.test("the cookie works only as a cookie, and only with its own key", async (t) => {
  const cookie = await login();
  const own = withSessionKey({ cookie });
  const other = withSessionKey({ cookie: await login() });
  const getStatus = async (headers: Record<string, string>): Promise<number> => (await call("GET", "/v1/users", headers)).status;
  t.equal(await getStatus(own), 200);
  t.equal(await getStatus({ cookie, ...NO_KEY }), 401);
  t.equal(await getStatus({ ...other, cookie }), 401);
  t.equal(await getStatus({ ...own, cookie: "" }), 401);
  t.equal(await getStatus({ authorization: `Bearer ${cookie.split("=")[1]}` }), 401);
  t.equal((await call("POST", "/v1/session/tickets", { cookie, ...NO_KEY }, { path: "/v1/users" })).status, 401);
});

t.test("a ticket stands for the key only with the cookie, and only to read one path", async (t) => {
  const cookie = await login();
  const { ticket } = (await call("POST", "/v1/session/tickets", { cookie }, { path: "/v1/vms" })).body as { ticket: string };
  // The test client adds the key of the first cookie only.
  const follow = async (verb: string, path: string, cookies = `a=b; ${cookie}`): Promise<number> =>
    (await call(verb, `${path}?sessionTicket=${ticket}`, { cookie: cookies })).status;
  t.equal(await follow("GET", "/v1/vms"), 200);
  t.equal(await follow("GET", "/v1/vms", "a=b"), 401);
  t.equal(await follow("GET", "/v1/users"), 401);
  t.equal(await follow("POST", "/v1/vms"), 401);
  const nowMs = performance.now();
  t.capture(performance, "now", () => nowMs + 31_000);
  t.equal(await follow("GET", "/v1/vms"), 401);
});
