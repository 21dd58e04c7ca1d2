/** An alert ends only if a node has really looked for its problem. */
import t from "tap";
import { AlertTracker, NOT_INSPECTED } from "../../../src/controllers/alert/changes.ts";
import type { Alert, Problem } from "../../../src/model/health/alert.ts";

const PROBLEM = { severity: "error", where: "", subject: "", what: "", do: "" } as const;
const LOCAL = { pool: "fast", node: "n1" };
const SHARED = { pool: "fast" };

const downNode = (where: string): Problem => ({ ...PROBLEM, code: NOT_INSPECTED, where });
const downPool = (name: string, where: string): Problem => ({ ...PROBLEM, code: "pool", where, about: { kind: "pool", name } });

for (const [name, storedIn, obstacle, isResolved] of [
  ["its node is down", LOCAL, downNode("n1"), false],
  ["another node is down", LOCAL, downNode("n2"), true],
  ["its pool is unavailable", LOCAL, downPool("fast", "n1"), false],
  ["its local pool is unavailable on another node", LOCAL, downPool("fast", "n2"), true],
  ["its shared pool is unavailable on any node", SHARED, downPool("fast", "n2"), false],
  ["another pool is unavailable", SHARED, downPool("slow", "n1"), true],
] as const)
  t.test(`a lost disk is no longer reported, and ${name}`, async (t) => {
    const lost: Problem = { ...PROBLEM, code: "lost-volume", storedIn };
    const tracker = new AlertTracker();
    tracker.check([lost], []);
    const alert: Alert = { ...tracker.check([lost], []).begin[0]!.problem, id: "a", beganAtMs: 0, told: {}, revision: 1 };
    tracker.check([obstacle], [alert]);
    t.same(tracker.check([obstacle], [alert]).ended, isResolved ? ["a"] : []);
  });

for (const [code, obstacle, isResolved] of [
  ["hypervisor", "node", false],
  ["clock", "unasked", false],
  ["network", NOT_INSPECTED, false],
  ["orphan-domain", "hypervisor", false],
  ["clock", "hypervisor", true],
  ["node", NOT_INSPECTED, true],
  ["node-down", "node", true],
] as const)
  t.test(`a node has the problem ${obstacle} instead of ${code}`, async (t) => {
    const alert: Alert = { ...PROBLEM, code, where: "n1", id: "a", beganAtMs: 0, told: {}, revision: 1 };
    const found = [{ ...PROBLEM, code: obstacle, where: "n1" }];
    const tracker = new AlertTracker();
    tracker.check(found, [alert]);
    t.same(tracker.check(found, [alert]).ended, isResolved ? ["a"] : []);
  });

for (const code of ["unchecked", "detached-disk", "unreadable-disk"])
  t.test(`newer data is not resolved while another node has the problem ${code}`, async (t) => {
    const alert: Alert = { ...PROBLEM, code: "newer-data", storedIn: LOCAL, id: "a", beganAtMs: 0, told: {}, revision: 1 };
    const found = [{ ...PROBLEM, code, where: "n2" }];
    const tracker = new AlertTracker();
    tracker.check(found, [alert]);
    t.same(tracker.check(found, [alert]).ended, []);
  });
