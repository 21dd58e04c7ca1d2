import { readdirSync } from "node:fs";
import t from "tap";
import type { ResolvedOpenOptions } from "../../../src/storage/pool.ts";
import { RbdConnection } from "../../../src/storage/rbd/connection.ts";
import { poolRow } from "../support.ts";

t.test("work that outlasts a pool does not write its key to the host again", async (t) => {
  const runDir = t.testdir();
  const options: Partial<ResolvedOpenOptions> = { runDir, secrets: async () => ({ key: "secret" }) };
  const connection = new RbdConnection(poolRow("", { kind: "rbd" }), options as ResolvedOpenOptions);
  await connection.locate("disk");
  t.equal(readdirSync(runDir).length, 1);
  await connection.close();
  await t.rejects(connection.locate("disk"), /no longer in use on this node/);
  t.same(readdirSync(runDir), []);
});
