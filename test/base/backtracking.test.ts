/** A regular expression that backtracks would not finish these inputs. A stalled agent would get its VMs fenced. */
import t from "tap";
import { formatNoun } from "../../src/base/errors.ts";
import { parseBytes, parseDuration } from "../../src/base/units.ts";
import { parseMonitors } from "../../src/model/pool/drivers/rbd.ts";

const LONG = 2_000_000;

t.test("a duration", async (t) => t.notOk(parseDuration("1".repeat(LONG)).ok));
t.test("a size", async (t) => t.notOk(parseBytes(`1${" ".repeat(LONG)}!`).ok));
t.test("the kind in a peer's error", async (t) => t.notOk(formatNoun(`(${"vm ".repeat(LONG)}`).includes("VM")));
t.test("Ceph's monitors", async (t) => t.equal(parseMonitors(`[v1:${",v1:[,v1:[,x]".repeat(40)}`), null));
