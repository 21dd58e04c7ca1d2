import fs from "node:fs/promises";
import { syncBuiltinESMExports } from "node:module";
import t from "tap";
import { openRawDevice } from "../../../src/storage/block/raw-device.ts";

t.test("a zvol is opened again while ZFS is busy", async (t) => {
  const path = `${t.testdir({ zvol: "data" })}/zvol`;
  const { open } = fs;
  let refusals = 2;
  const refuse = (): Promise<never> => Promise.reject(Object.assign(new Error("Unknown system error -512"), { errno: -512 }));
  fs.open = (name, ...rest) => (name !== path ? open(name, ...rest) : refusals-- > 0 ? refuse() : open(name));
  syncBuiltinESMExports();
  try {
    t.equal(String(await openRawDevice(path, 30_000).read(0, 4)), "data");
  } finally {
    fs.open = open;
    syncBuiltinESMExports();
  }
});
