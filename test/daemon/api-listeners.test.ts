import t from "tap";
import { ApiListeners } from "../../src/daemon/api-listeners.ts";

t.test("the API listens at the cluster address while the node holds it", async (t) => {
  const calls: string[] = [];
  const listeners = new ApiListeners("192.0.2.1:7710");
  await listeners.setClusterIp("192.0.2.10");
  await listeners.attach(async (addresses) => {
    if (addresses.includes("192.0.2.99:7710")) throw new Error("cannot listen");
    calls.push(addresses.join(" "));
  });
  await t.rejects(listeners.setClusterIp("192.0.2.99"));
  await listeners.setClusterIp("192.0.2.10");
  await listeners.setClusterIp("192.0.2.10");
  await listeners.setOwn(["192.0.2.2:7710"]);
  await listeners.setClusterIp(null);
  t.same(calls, ["192.0.2.1:7710", "192.0.2.1:7710 192.0.2.10:7710", "192.0.2.2:7710 192.0.2.10:7710", "192.0.2.2:7710"]);
  await listeners.setOwn(["0.0.0.0:7710"]);
  await listeners.setClusterIp("192.0.2.10");
  t.equal(calls.at(-1), "0.0.0.0:7710", "a wildcard address already covers it");
});
