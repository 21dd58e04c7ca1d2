/** What the paths to a LUN mean for its pool. */
import t from "tap";
import { assessPaths } from "../../../src/storage/lvm/lun.ts";

const ACTIVE = { isActive: true };
const DOWN = { isActive: false };
const STANDBY = { isActive: true, isStandby: true };

t.same(assessPaths([ACTIVE, ACTIVE, STANDBY], 3), []);
t.match(assessPaths([ACTIVE, STANDBY], 2), [{ what: "there is only one path to its LUN" }]);
t.match(assessPaths([ACTIVE, DOWN], 2), [{ what: "only 1 of 2 paths to its LUN work" }]);
t.throws(() => assessPaths([DOWN, DOWN], 2), /all paths to its LUN are down/);
t.throws(() => assessPaths([DOWN, STANDBY], 2), /on standby/);
t.throws(() => assessPaths([STANDBY, STANDBY], 2), /on standby/);
