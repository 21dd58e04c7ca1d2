/** What every implementation of generation marks must do. */
import type { Test } from "tap";
import type { GenerationMarks } from "../../src/storage/generation-marks.ts";
import { faultOf } from "../storage/support.ts";

/** `a` and `b` are the marks of one empty pool, as two nodes see them. */
export async function generationMarksContract(t: Test, a: GenerationMarks, b: GenerationMarks): Promise<void> {
  t.match(await a.add("vm-1", 5), { owner: "vm-1", generation: 5, volumes: [], previous: null });
  t.match(await a.add("vm-1", 5), { generation: 5, previous: null }, "twice is once");
  await a.record("vm-1", 5, { volumes: ["vm-1-vda.raw"], making: { "vm-1-vda.raw": "stamp" } });
  t.match(
    await a.add("vm-1", 5),
    { volumes: ["vm-1-vda.raw"], making: { "vm-1-vda.raw": "stamp" } },
    "what it set out to make is not forgotten",
  );
  t.match(
    await b.add("vm-1", 6),
    { generation: 6, volumes: ["vm-1-vda.raw"], making: {}, previous: { generation: 5 } },
    "a higher one takes over with the volumes, and made none of them",
  );
  t.match(await b.read("vm-1", 6), { generation: 6, volumes: ["vm-1-vda.raw"], making: {}, previous: { generation: 5 } });
  t.equal(await b.read("vm-1", 7), null, "reading adds none");
  await b.check("vm-1", 6, "none above");

  const stale = { kind: "conflict", reason: /has a marker (file )?for generation 6 of vm-1/ };
  t.match(await faultOf(a.add("vm-1", 5)), stale, "the lower one is stale");
  t.match(await faultOf(a.check("vm-1", 5, "own")), stale);
  t.match(await faultOf(a.check("vm-1", 5, "none above")), stale);
  t.match(await faultOf(a.record("vm-1", 5, { volumes: [], making: {} })), stale);
  t.match(await faultOf(a.remove("vm-1", 5)), stale);
  await b.check("vm-1", 6, "own");

  await a.add("vm-1", 7);
  await a.add("vm-1", 8);
  t.match(await faultOf(b.add("vm-1", 6, 7)), { kind: "conflict" }, "a generation that was not abandoned still wins");
  t.match(await b.add("vm-1", 6, 8), { volumes: ["vm-1-vda.raw"] }, "the marks of two abandoned migrations are removed");
  await b.check("vm-1", 6, "own");

  t.match(await b.add("vm-1", 9), { volumes: ["vm-1-vda.raw"], previous: { generation: 6 } });
  t.match(await b.add("vm-1", 2 ** 52 + 1), { previous: { generation: 9 } }, "generations of a recovered cluster are large");
  t.match(await a.add("vm-10", 1), { previous: null }, "owners are told apart by their whole name");
  await b.remove("vm-1", 2 ** 52 + 1);
  await b.check("vm-1", 1, "none above");
  t.match(await faultOf(b.check("vm-1", 1, "own")), { kind: "conflict" }, "forgotten");
  await a.check("vm-10", 1, "own");
}
