/** Which changes of a LUN's identifiers make it another volume. */
import t from "tap";
import { isSameLun } from "../../../src/model/pool/pool.ts";

/** tgt derives the first from the LUN's number, so another volume has it too. */
const RECORDED = "naa.3001,naa.6001,t10.one";

for (const [seen, isSame, what] of [
  ["naa.3001,naa.6001,t10.one,uuid.1", true, "one is added"],
  ["naa.3001,naa.6001", true, "one is dropped"],
  ["naa.6001", true, "two are dropped"],
  ["naa.3001,naa.6001,uuid.1", true, "one is replaced by another type"],
  ["naa.3001,naa.6002,t10.two", false, "only the one that follows from its number stays"],
  ["naa.3001,naa.6002", false, "one is dropped, and another changes"],
  ["uuid.1", false, "none stays"],
] as const)
  t.equal(isSameLun(RECORDED, seen), isSame, what);
